# Sets vitrail_restart_agent and vitrail_users_changed. A new credentials file or certificate needs no restart.
- name: Compare the agent with its files
  ansible.builtin.import_role:
    name: common
    tasks_from: restart_due
  vars:
    unit: vt-agent
    fact: vitrail_restart_agent
    files: >-
      {{ ['/etc/vitrail/agent.toml', '/etc/vitrail/users.toml']
         + (['/etc/vitrail/my.cnf'] if vitrail_is_tablet else []) }}

- name: Note whether the accounts have changed
  ansible.builtin.set_fact:
    vitrail_users_changed: "{{ '/etc/vitrail/users.toml' in newer.stdout_lines }}"
