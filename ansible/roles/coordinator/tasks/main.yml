# One member of the raft group. Starts it; a restart of a running one is left to site.yml, one host at a time.
- name: Bring its certificate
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
    validate: /usr/local/bin/vt-coordinator --check-config --config %s

- name: Install the unit
  ansible.builtin.copy:
    src: "{{ playbook_dir }}/../systemd/vt-coordinator.service"
    dest: /etc/systemd/system/vt-coordinator.service
    mode: "0644"
  register: coordinator_unit

- name: Start the coordinator
  # All of them together would form a new cluster.
  when: not (vitrail_restoring | bool) or (inventory_hostname == groups['coordinators'][0] and groups['coordinators'] | length > 1)
  ansible.builtin.systemd:
    name: vt-coordinator
    enabled: true
    state: started
    daemon_reload: "{{ coordinator_unit is changed }}"

- name: Note where it answers
  ansible.builtin.set_fact:
    vitrail_coordinator_http: "{{ vitrail_address }}:{{ vitrail_coordinator_http_port }}"

- name: See whether it has to start again
  ansible.builtin.include_role:
    name: common
    tasks_from: restart_due
  vars:
    unit: vt-coordinator
    fact: vitrail_restart_coordinator
    files: [/usr/local/bin/vt-coordinator, /etc/systemd/system/vt-coordinator.service, /etc/vitrail/coordinator.toml]
