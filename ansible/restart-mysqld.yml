# Restarts each mysqld that is older than its settings, its program or its guard: one at a time, replicas first, and a
# primary after a switchover. Run site.yml first, which writes the settings. With `-e vitrail_all=true` it restarts all.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Find the servers that need a restart
  hosts: agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Ask the coordinators
      ansible.builtin.import_role:
        name: common
        tasks_from: look

    - name: Leave out the hosts without a tablet
      when: not vitrail_is_tablet
      ansible.builtin.meta: end_host

    - name: Make every mysqld older than its settings
      when: vitrail_all | default(false) | bool
      ansible.builtin.file:
        path: /etc/vitrail/my.cnf
        state: touch
        mode: "0640"

    - name: Compare mysqld with its files
      ansible.builtin.import_role:
        name: mysql
        tasks_from: restart_due

    - name: Sort the hosts
      ansible.builtin.import_role:
        name: mysql
        tasks_from: turns

- name: Restart mysqld
  hosts: vitrail_drained:vitrail_replicas:vitrail_primaries
  become: true
  any_errors_fatal: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Restart mysqld
      ansible.builtin.import_role:
        name: mysql
        tasks_from: restart
