# One member of the raft group. Starts it; a restart of a running one is left to site.yml, one host at a time.
- name: Keep the coordinator apart from mysqld
  when: vitrail_coordinator_dir == '/var/lib/vitrail-coordinator'
  block:
    - name: Create the unit's drop-in folder
      ansible.builtin.import_role:
        name: common
        tasks_from: folders
      vars:
        what: the drop-in folder of vt-coordinator
        folders:
          /etc/systemd/system/vt-coordinator.service.d: { mode: "0755" }

    - name: Name the account and the directory in the unit
      ansible.builtin.import_role:
        name: common
        tasks_from: files
      vars:
        what: the drop-in for the coordinator's account
        files:
          /etc/systemd/system/vt-coordinator.service.d/account.conf:
            content: >-
              {{ lookup('ansible.builtin.file', playbook_dir ~ '/../systemd/account.conf', rstrip=false)
                 | regex_replace('(User|Group)=.*', '\1=' ~ vitrail_coordinator_user) }}
            mode: "0644"

- name: Install the coordinator's certificate
  ansible.builtin.include_role:
    name: common
    tasks_from: certificates
  vars:
    certificate_role: coordinator
    certificate_name: "{{ vitrail_member_id }}"

- name: Write coordinator.toml
  ansible.builtin.import_role:
    name: common
    tasks_from: files
  vars:
    what: coordinator.toml
    files:
      /etc/vitrail/coordinator.toml:
        content: "{{ lookup('ansible.builtin.template', playbook_dir ~ '/roles/coordinator/templates/coordinator.toml.j2') }}"
        group: "{{ vitrail_coordinator_user }}"
        mode: "0640"
        validate: "{{ vitrail_bin_dir }}/vt-coordinator --check-config --config %s"

- name: Start the coordinator
  when:
    - "'service vt-coordinator enabled active' not in vitrail_survey.stdout_lines"
    # All of them together would form a new cluster.
    - not (vitrail_restoring | bool) or (inventory_hostname == groups['coordinators'][0] and groups['coordinators'] | length > 1)
  ansible.builtin.systemd:
    name: vt-coordinator
    enabled: true
    state: started
    daemon_reload: true

- name: Check whether the coordinator needs a restart
  ansible.builtin.import_tasks: restart_due.yml

# Its turn may be far off, and it must have its new drop-ins if something else restarts it before.
- name: Make systemd read the units
  when: vitrail_restart_coordinator
  ansible.builtin.systemd:
    daemon_reload: true
