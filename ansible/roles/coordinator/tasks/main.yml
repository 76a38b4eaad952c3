# One member of the raft group. Starts it; a restart of a running one is left to site.yml, one host at a time.
- name: Install the coordinator's certificate
  ansible.builtin.include_role:
    name: common
    tasks_from: certificates
  vars:
    certificate_role: coordinator
    certificate_name: "{{ vitrail_member_id }}"

- name: Write coordinator.toml
  ansible.builtin.template:
    src: coordinator.toml.j2
    dest: /etc/vitrail/coordinator.toml
    owner: root
    group: vitrail
    mode: "0640"
    validate: "{{ vitrail_bin_dir }}/vt-coordinator --check-config --config %s"

- name: Start the coordinator
  # All of them together would form a new cluster.
  when: not (vitrail_restoring | bool) or (inventory_hostname == groups['coordinators'][0] and groups['coordinators'] | length > 1)
  ansible.builtin.systemd:
    name: vt-coordinator
    enabled: true
    state: started

- name: Note the coordinator's HTTP address
  ansible.builtin.set_fact:
    vitrail_coordinator_http: "{{ vitrail_address }}:{{ vitrail_coordinator_http_port }}"

- name: Check whether the coordinator needs a restart
  ansible.builtin.include_role:
    name: common
    tasks_from: restart_due
  vars:
    unit: vt-coordinator
    fact: vitrail_restart_coordinator
    files: [/etc/vitrail/coordinator.toml]
