# Installs and configures Vitrail on hosts and starts it: coordinators first, then agents.
# A second run changes nothing. A run after a change restarts the affected services, one host at a time.
# It never restarts mysqld.
- name: Install Vitrail
  hosts: coordinators:agents
  become: true
  any_errors_fatal: true
  gather_facts: true
  vars:
    is_coordinator: "{{ inventory_hostname in groups['coordinators'] | default([]) }}"
    is_agent: "{{ inventory_hostname in groups['agents'] | default([]) }}"
    is_tablet: "{{ is_agent and vitrail_alias is defined }}"
  roles:
    - role: common
    - role: backup
      when: vitrail_backup_store != '' and (is_coordinator or is_tablet)
    - role: coordinator
      when: is_coordinator
    - role: mysql
      when: is_tablet
    - role: agent
      when: is_agent

# A service that did not come back after an earlier run must be found before another one is stopped.
- name: Check the services that need no restart
  hosts: coordinators:agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Skip these checks before a restore
      ansible.builtin.meta: end_play
      when: vitrail_restoring | default(false) | bool
    - name: Wait until the coordinator knows a leader
      ansible.builtin.include_role:
        name: common
        tasks_from: ready
      vars:
        program: coordinator
      when: not (vitrail_restart_coordinator | default(true))
    - name: Wait until the agent and its mysqld answer
      ansible.builtin.include_role:
        name: common
        tasks_from: ready
      vars:
        program: agent
      when: not (vitrail_restart_agent | default(true))

- name: Restart coordinators that changed, one at a time
  hosts: coordinators
  become: true
  any_errors_fatal: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Restart the coordinator
      ansible.builtin.systemd:
        name: vt-coordinator
        state: restarted
        # systemd may not have read a unit that an interrupted run wrote.
        daemon_reload: true
      when: vitrail_restart_coordinator
    - name: Wait until the coordinator knows a leader again
      ansible.builtin.include_role:
        name: common
        tasks_from: ready
      vars:
        program: coordinator
      when: vitrail_restart_coordinator

- name: Restart agents that changed, one at a time; mysqld keeps running
  hosts: agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Restart the agent
      ansible.builtin.systemd:
        name: vt-agent
        state: restarted
        # systemd may not have read a unit that an interrupted run wrote.
        daemon_reload: true
      when: vitrail_restart_agent
    - name: Wait until the agent and its mysqld answer again
      ansible.builtin.include_role:
        name: common
        tasks_from: ready
      vars:
        program: agent
      when: vitrail_restart_agent

- name: Set up backups
  hosts: coordinators[0]
  gather_facts: false
  tasks:
    - name: Add the store and set the schedule
      ansible.builtin.include_role:
        name: common
        tasks_from: backups
      when: vitrail_backup_store | default('') != '' and not (vitrail_restoring | default(false) | bool) and not ansible_check_mode
