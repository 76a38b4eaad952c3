# Upgrades MySQL to the archive that vitrail_mysql_archive names, in a new vitrail_mysql_prefix: one replica at a time.
# It stops before the primaries, which are the way back. `-e vitrail_go=primary` upgrades them too.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Unpack the new MySQL, and check the upgrade
  hosts: agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Ask the coordinators
      ansible.builtin.import_role:
        name: common
        tasks_from: look

    - name: List the backups
      run_once: true
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['backup', 'list'] }}"
      register: backups
      changed_when: false
      check_mode: false

    - name: Leave out the hosts without a tablet
      when: not vitrail_is_tablet
      ansible.builtin.meta: end_host

    - name: Unpack the new MySQL
      ansible.builtin.import_role:
        name: mysql

    - name: Check that MySQL comes from an archive
      ansible.builtin.assert:
        quiet: true
        that: vitrail_mysql_home != '/usr'
        fail_msg: >-
          This host runs the MySQL of a distribution's package, which apt upgrades. See "Upgrade MySQL" in docs/operations/upgrades.md.

    - name: Stop a check whose MySQL is not unpacked
      when: mysql_found is skipped
      ansible.builtin.meta: end_host

    - name: Note the versions
      vars:
        own: "{{ vitrail_tablets | selectattr('alias', 'eq', vitrail_alias) | first }}"
      ansible.builtin.set_fact:
        vitrail_mysql_now: "{{ (own.report | default({}, true)).mysql_version | default('', true) }}"
        vitrail_mysql_next: "{{ mysql_found.stdout | regex_search('(?<=Ver )[0-9.]+') }}"

    - name: Check that the tablet runs
      ansible.builtin.assert:
        quiet: true
        that: vitrail_mysql_now != '' or vitrail_is_in_maintenance
        fail_msg: >-
          The mysqld of {{ vitrail_alias }} does not answer. Bring it back first; `vtctl status` says how.

    # MySQL cannot skip a long-term release, or go back.
    - name: Check the upgrade path
      when: vitrail_mysql_now != ''
      ansible.builtin.assert:
        quiet: true
        that:
          - vitrail_mysql_next is version(vitrail_mysql_now, '>=')
          - vitrail_mysql_now is version('8.4', '>=') or vitrail_mysql_next is version('9', '<')
          - vitrail_mysql_now is version('9.7', '>=') or vitrail_mysql_next is version('10', '<')
        fail_msg: >-
          MySQL {{ vitrail_mysql_now }} cannot be upgraded to {{ vitrail_mysql_next }}: go from 8.0 to 8.4, and from there to 9.x.
          Check vitrail_mysql_archive and vitrail_mysql_prefix.

    - name: Check that the replica set has a verified backup
      when: vitrail_mysql_now != vitrail_mysql_next and not vitrail_without_backup | default(false) | bool
      ansible.builtin.assert:
        quiet: true
        that: backups.stdout | from_json | selectattr('replica_set', 'eq', vitrail_replica_set) | selectattr('state', 'eq', 'verified') | list | length > 0
        fail_msg: >-
          {{ vitrail_replica_set }} has no verified backup, and an upgrade converts the data for good. Run `vtctl backup create
          {{ vitrail_replica_set }}`, or add `-e vitrail_without_backup=true`.

    # A new mysqld reports no version while it converts its data, and must not be interrupted.
    - name: Look for a process of the new MySQL
      ansible.builtin.shell:
        cmd: find /proc/[0-9]*/exe -maxdepth 0 -lname {{ (vitrail_mysql_home ~ '/*') | quote }} 2>/dev/null || true
      register: new_processes
      changed_when: false
      check_mode: false

    - name: Note whether mysqld needs a restart
      ansible.builtin.set_fact:
        vitrail_restart_mysqld: "{{ vitrail_mysql_now != vitrail_mysql_next and (vitrail_mysql_now != '' or new_processes.stdout == '') }}"
        vitrail_upgrading: true

    - name: Sort the hosts
      ansible.builtin.import_role:
        name: mysql
        tasks_from: turns

- name: Upgrade the replicas
  hosts: vitrail_drained:vitrail_replicas
  become: true
  any_errors_fatal: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Restart mysqld
      ansible.builtin.import_role:
        name: mysql
        tasks_from: restart

- name: Upgrade the primaries
  hosts: vitrail_primaries
  become: true
  any_errors_fatal: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Say what is left
      when: vitrail_go | default('') != 'primary'
      ansible.builtin.debug:
        msg: >-
          {{ vitrail_alias }}, the primary of {{ vitrail_replica_set }}, still runs MySQL {{ vitrail_mysql_now }}. Test your applications
          against the replicas. Then add `-e vitrail_go=primary`: a replica takes over, and this tablet is upgraded too.

    - name: Restart mysqld
      when: vitrail_go | default('') == 'primary'
      ansible.builtin.import_role:
        name: mysql
        tasks_from: restart
