# Takes the running host `-e vitrail_host=NAME` out of the cluster. Its data stay on it. Delete its lines from the inventory
# afterwards, or site.yml brings it back.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Check the name
  hosts: coordinators:agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Ask the coordinators
      ansible.builtin.import_role:
        name: common
        tasks_from: look

    - name: Check that the host is named
      run_once: true
      ansible.builtin.assert:
        quiet: true
        that: vitrail_host | default('') in ansible_play_hosts
        fail_msg: >-
          Name one host of the inventory with `-e vitrail_host=NAME`.

- name: Remove the host
  hosts: "{{ vitrail_host | default('!all') }}"
  become: true
  any_errors_fatal: true
  gather_facts: false
  vars:
    has_tablet: "{{ vitrail_is_tablet and vitrail_alias in vitrail_tablets | map(attribute='alias') }}"
    has_member: "{{ vitrail_is_coordinator and vitrail_member_id | int in vitrail_group.members | rejectattr('part', 'eq', 'leaving') | map(attribute='id') }}"
  tasks:
    - name: Drain its tablet
      when: has_tablet and not ansible_check_mode
      ansible.builtin.import_role:
        name: common
        tasks_from: drain

    - name: Ask the gate about its mysqld
      when: has_tablet
      ansible.builtin.import_role:
        name: common
        tasks_from: gate
      vars:
        part: mysqld

    - name: Ask the gate about its coordinator
      when: has_member
      ansible.builtin.import_role:
        name: common
        tasks_from: gate
      vars:
        part: coordinator

    - name: Remove its coordinator from the group
      when: has_member
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['coordinator', 'remove', vitrail_member_id] }}"
      changed_when: true

    - name: Stop its services for good
      ansible.builtin.systemd:
        name: "{{ item }}"
        state: stopped
        enabled: false
      loop: >-
        {{ (['vt-mysqld'] if vitrail_is_tablet else []) + (['vt-agent'] if vitrail_is_agent else []) + (['vt-coordinator'] if vitrail_is_coordinator else []) }}

    # It is refused until the others no longer count on this tablet.
    - name: Delete its tablet
      when: has_tablet
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['tablet', 'delete', vitrail_alias] }}"
      register: deleted
      until: deleted.rc not in [4, 5]
      retries: "{{ vitrail_gate_seconds | int // 2 }}"
      delay: 2
      changed_when: true

    - name: Note that the maintenance is over
      ansible.builtin.file:
        path: /etc/vitrail/maintenance
        state: absent

    - name: Name the next step
      run_once: true
      ansible.builtin.debug:
        msg: >-
          Delete the lines of {{ inventory_hostname }} from the inventory, and its address from your applications' list of routers.
