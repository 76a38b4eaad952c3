# One member of the raft group. Starts it; a restart of a running one is left to site.yml, one host at a time.
- name: Keep the coordinator apart from mysqld
  when: vitrail_coordinator_dir == '/var/lib/vitrail-coordinator'
  block:
    - name: Create the unit's drop-in directory
      ansible.builtin.file:
        path: /etc/systemd/system/vt-coordinator.service.d
        state: directory
        mode: "0755"

    - name: Name the account and the directory in the unit
      ansible.builtin.copy:
        content: >-
          {{ lookup('ansible.builtin.file', playbook_dir ~ '/../systemd/account.conf', rstrip=false)
             | regex_replace('(User|Group)=.*', '\1=' ~ vitrail_coordinator_user) }}
        dest: /etc/systemd/system/vt-coordinator.service.d/account.conf
        mode: "0644"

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
    group: "{{ vitrail_coordinator_user }}"
    mode: "0640"
    validate: "{{ vitrail_bin_dir }}/vt-coordinator --check-config --config %s"

- name: Start the coordinator
  # All of them together would form a new cluster.
  when: not (vitrail_restoring | bool) or (inventory_hostname == groups['coordinators'][0] and groups['coordinators'] | length > 1)
  ansible.builtin.systemd:
    name: vt-coordinator
    enabled: true
    state: started
    daemon_reload: true

- name: Check whether the coordinator needs a restart
  ansible.builtin.import_tasks: restart_due.yml
