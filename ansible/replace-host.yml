# Replaces the lost host `-e vitrail_old=ADDRESS`. First put the new host into the inventory in its place, with a new
# vitrail_member_id and a new vitrail_alias. At the end every agent and coordinator restarts, to learn the new address.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Check that the old host is gone, and replace its coordinator
  hosts: coordinators:agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Ask the coordinators
      ansible.builtin.import_role:
        name: common
        tasks_from: look

    - name: Check that the old host is named
      run_once: true
      ansible.builtin.assert:
        quiet: true
        that: vitrail_old is defined
        fail_msg: >-
          Name the lost host with `-e vitrail_old=ADDRESS`.

    - name: Note what the old host had
      run_once: true
      vars:
        on_old_host: "^{{ vitrail_old | regex_escape }}:"
      ansible.builtin.set_fact:
        vitrail_old_tablets: "{{ vitrail_tablets | selectattr('mysql', 'match', on_old_host) | rejectattr('alias', 'in', vitrail_aliases) | list }}"
        vitrail_old_members: >-
          {{ vitrail_group.members | selectattr('address', 'match', on_old_host) | rejectattr('id', 'in', vitrail_member_ids)
             | rejectattr('part', 'eq', 'leaving') | list }}

    - name: Check that no other coordinator is missing from the inventory
      run_once: true
      vars:
        strangers: >-
          {{ vitrail_group.members | rejectattr('part', 'eq', 'leaving') | map(attribute='address') | map('regex_replace', ':[0-9]+$', '')
             | reject('in', vitrail_addresses.values()) | reject('eq', vitrail_old) | list }}
      ansible.builtin.assert:
        quiet: true
        that: strangers | length == 0
        fail_msg: vitrail_old is {{ vitrail_old }}, but the coordinator that the inventory lacks is at {{ strangers | join(', ') }}.

    - name: Check that its agent and its coordinator are silent
      run_once: true
      ansible.builtin.assert:
        quiet: true
        that:
          - vitrail_old_tablets | selectattr('connected') | list | length == 0
          - vitrail_old_members | selectattr('leader') | list | length == 0
        fail_msg: >-
          {{ vitrail_old }} still runs Vitrail. Switch it off first, or use remove-host.yml.

    # From every host, because a mysqld that only some can reach may still acknowledge the writes of an old primary.
    - name: Check that the old host does not answer
      when: vitrail_old not in vitrail_addresses.values()
      ansible.builtin.wait_for:
        host: "{{ vitrail_old }}"
        port: "{{ item }}"
        state: stopped
        connect_timeout: 1
        timeout: 2
        msg: "{{ vitrail_old }} still answers on port {{ item }}. Switch it off first, or use remove-host.yml."
      loop: ["{{ ansible_port | default(22) }}", "{{ vitrail_mysqld_port }}", "{{ vitrail_coordinator_port }}"]
      check_mode: false

    - name: Replace its coordinator
      when:
        - vitrail_is_coordinator and vitrail_old_members | length > 0
        - vitrail_member_id | int not in vitrail_group.members | map(attribute='id')
        - vitrail_group.members | rejectattr('part', 'eq', 'leaving') | list | length <= groups['coordinators'] | length
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['coordinator', 'replace', vitrail_old_members[0].id, vitrail_address ~ ':' ~ vitrail_coordinator_port, '--no-wait'] }}"
      changed_when: true

- name: Set up the new host
  ansible.builtin.import_playbook: add-host.yml

- name: Remove what is left of the old host
  hosts: coordinators[0]
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Ask the coordinators
      ansible.builtin.import_role:
        name: common
        tasks_from: look

    - name: Remove its coordinator, if the new one was added beside it
      when: item.id in vitrail_group.members | rejectattr('part', 'eq', 'leaving') | map(attribute='id')
      delegate_to: localhost
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['coordinator', 'remove', item.id] }}"
      loop: "{{ vitrail_old_members }}"
      loop_control:
        label: "{{ item.id }}"
      changed_when: true

    - name: Delete its tablet
      delegate_to: localhost
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['tablet', 'delete', item.alias] }}"
      loop: "{{ vitrail_old_tablets }}"
      loop_control:
        label: "{{ item.alias }}"
      register: deleted
      until: deleted.rc not in [4, 5]
      retries: "{{ vitrail_gate_seconds | int // 2 }}"
      delay: 2
      changed_when: true

- name: Tell the other hosts
  ansible.builtin.import_playbook: site.yml
  vars:
    vitrail_keep_mysql: true
