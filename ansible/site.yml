# Installs and configures Vitrail on hosts and starts it: coordinators first, then agents.
# A second run changes nothing. A run after a change restarts the affected services, each when `vtctl host may-stop` allows it.
# It never restarts mysqld: restart-mysqld.yml does.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Install Vitrail
  hosts: "coordinators:agents:&{{ vitrail_only | default('all') }}"
  become: true
  any_errors_fatal: true
  gather_facts: false
  roles:
    - role: common
    - role: backup
      when: vitrail_backup_store != '' and (vitrail_is_coordinator or vitrail_is_tablet)
    - role: coordinator
      when: vitrail_is_coordinator
    - role: mysql
      when: vitrail_is_tablet
    - role: agent
      when: vitrail_is_agent

# A service that did not come back after an earlier run must be found before another one is stopped.
- name: Check the services that need no restart
  hosts: "coordinators:agents:&{{ vitrail_only | default('all') }}"
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Wait until the coordinator knows a leader
      when: not vitrail_restoring | bool and not vitrail_restart_coordinator | default(true)
      ansible.builtin.import_role:
        name: common
        tasks_from: ready
      vars:
        program: coordinator

    - name: Wait until the agent and its mysqld answer
      when: not vitrail_restoring | bool and not vitrail_restart_agent | default(true) and vitrail_only is not defined
      ansible.builtin.import_role:
        name: common
        tasks_from: ready
      vars:
        program: agent

    - name: Sort the hosts that need a restart
      when: vitrail_restart_coordinator | default(false) or vitrail_restart_agent | default(false)
      block:
        - name: Ask which coordinator leads
          delegate_to: localhost
          become: false
          ansible.builtin.command:
            argv: "{{ vitrail_vtctl + ['coordinator', 'list', '--timeout=10s'] }}"
          register: coordinator_list
          changed_when: false
          failed_when: false
          check_mode: false

        - name: Note whether the gate can be asked
          ansible.builtin.set_fact:
            vitrail_has_gate: "{{ coordinator_list.rc == 0 }}"

        # A restart may be what the coordinators need, and a controller need not reach their port, or have a valid certificate.
        - name: Warn that the gate cannot be asked
          when: not vitrail_has_gate
          ansible.builtin.debug:
            msg: >-
              WARNING: the services restart in turn without `vtctl host may-stop`: {{ coordinator_list.stderr }}

        - name: Choose the turn of the coordinator
          when: vitrail_restart_coordinator | default(false)
          ansible.builtin.group_by:
            key: "vitrail_{{ 'leader' if vitrail_has_gate and (coordinator_list.stdout | from_json).leader_id == vitrail_member_id | int else 'followers' }}"
          changed_when: false

        - name: Choose the turn of the agent
          when: vitrail_restart_agent | default(false)
          ansible.builtin.group_by:
            key: "vitrail_{{ 'tablet_agents' if vitrail_is_tablet else 'routers' }}"
          changed_when: false

# The leader hands over when it stops.
- name: Restart the coordinators that changed, one at a time and the leader last
  hosts: vitrail_followers:vitrail_leader
  become: true
  any_errors_fatal: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Restart the coordinator
      ansible.builtin.import_role:
        name: common
        tasks_from: restart
      vars:
        program: coordinator

- name: Restart the routers without a tablet that changed, a quarter at a time
  hosts: vitrail_routers
  become: true
  any_errors_fatal: true
  gather_facts: false
  serial: 25%
  tasks:
    - name: Restart the agent
      ansible.builtin.import_role:
        name: common
        tasks_from: restart
      vars:
        program: agent

- name: Restart the agents of tablets that changed, one at a time; mysqld keeps running
  hosts: vitrail_tablet_agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Restart the agent
      ansible.builtin.import_role:
        name: common
        tasks_from: restart
      vars:
        program: agent

- name: Set up backups
  hosts: coordinators[0]
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Add the store and set the schedule
      when: vitrail_backup_store != '' and not vitrail_restoring | bool and not ansible_check_mode and vitrail_only is not defined
      ansible.builtin.import_role:
        name: common
        tasks_from: backups

- name: Set up monitoring
  hosts: "monitoring:&{{ vitrail_only | default('all') }}"
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Load the settings
      ansible.builtin.import_role:
        name: common
        tasks_from: settings

    - name: Write the files of Prometheus and Grafana
      ansible.builtin.import_role:
        name: monitoring
