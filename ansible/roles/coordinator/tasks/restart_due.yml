# Sets vitrail_restart_coordinator.
- name: Compare the coordinator with its files
  ansible.builtin.import_role:
    name: common
    tasks_from: restart_due
  vars:
    unit: vt-coordinator
    fact: vitrail_restart_coordinator
    files: [/etc/vitrail/coordinator.toml]

- name: Note that a change of account needs a restart too
  when: vitrail_coordinator_user != vitrail_coordinator_next_user
  ansible.builtin.set_fact:
    vitrail_restart_coordinator: true
