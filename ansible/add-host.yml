# Sets up the hosts of the inventory that are not part of the cluster yet, and leaves the others alone. It ends when each new
# tablet has caught up.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Find the new hosts
  hosts: coordinators:agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Ask the coordinators
      ansible.builtin.import_role:
        name: common
        tasks_from: look

    - name: Look whether the agent runs
      ansible.builtin.command: systemctl is-active --quiet vt-agent # noqa: command-instead-of-module
      register: agent_state
      changed_when: false
      failed_when: false
      check_mode: false

    - name: Note whether this host is new
      vars:
        voters: "{{ vitrail_group.members | selectattr('part', 'in', ['voter', 'non-voter']) | map(attribute='id') | list }}"
        own: "{{ vitrail_tablets | selectattr('alias', 'eq', vitrail_alias | default('')) | first | default({}) }}"
        has_data: "{{ own.role | default('') == 'primary' or own.report.replication.lag_ms | default(none) is not none }}"
      when: >-
        vitrail_is_coordinator and vitrail_member_id | int not in voters or vitrail_is_agent and agent_state.rc != 0
        or vitrail_is_tablet and not has_data
      ansible.builtin.group_by:
        key: vitrail_new
      changed_when: false

- name: Enter the new coordinators into their group
  hosts: coordinators:&vitrail_new
  become: true
  any_errors_fatal: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Load the settings
      ansible.builtin.import_role:
        name: common
        tasks_from: settings

    - name: Add the coordinator
      when: (vitrail_address ~ ':' ~ vitrail_coordinator_port) not in vitrail_group.members | map(attribute='address')
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['coordinator', 'add', vitrail_address ~ ':' ~ vitrail_coordinator_port, '--no-wait'] }}"
      changed_when: true

    - name: Ask the coordinators
      ansible.builtin.import_role:
        name: common
        tasks_from: look

    - name: Check its member id
      when: not ansible_check_mode
      vars:
        ids: "{{ vitrail_group.members | selectattr('address', 'eq', vitrail_address ~ ':' ~ vitrail_coordinator_port) | map(attribute='id') | list }}"
      ansible.builtin.assert:
        quiet: true
        that: vitrail_member_id | int in ids
        fail_msg: >-
          The coordinators have given this host the member id {{ ids | max }}. Set vitrail_member_id={{ ids | max }}, and run the playbook again.

- name: Set up the new hosts
  ansible.builtin.import_playbook: site.yml
  vars:
    vitrail_only: vitrail_new
    vitrail_keep_mysql: true

- name: Wait for the new hosts
  hosts: vitrail_new
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Wait until the tablet has caught up
      when: vitrail_is_tablet
      ansible.builtin.import_role:
        name: common
        tasks_from: caught_up

    - name: Wait until the coordinator votes
      when: vitrail_is_coordinator and not ansible_check_mode
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['coordinator', 'list'] }}"
      register: members
      until: >-
        members.rc == 0 and vitrail_member_id | int in (members.stdout | from_json).members
        | selectattr('part', 'in', ['voter', 'non-voter']) | map(attribute='id')
      retries: "{{ vitrail_gate_seconds | int // 2 }}"
      delay: 2
      changed_when: false
