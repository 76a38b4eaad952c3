# Sets vitrail_restart_coordinator.
- name: Compare the coordinator with its files
  ansible.builtin.import_role:
    name: common
    tasks_from: restart_due
  vars:
    unit: vt-coordinator
    fact: vitrail_restart_coordinator
    files: [/etc/vitrail/coordinator.toml]
