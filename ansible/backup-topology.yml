# Saves the topology on the controller, checks the file, and deletes the oldest ones. Run it daily if you have no backup store.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Back up the topology
  hosts: "{{ vitrail_backup_hosts | default('coordinators:agents') }}"
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Load the settings
      ansible.builtin.import_role:
        name: common
        tasks_from: settings

    - name: Write the backup on the controller
      run_once: true
      delegate_to: localhost
      become: false
      vars:
        file: "{{ vitrail_topology_backups }}/{{ vitrail_backup_time }}.topology"
      block:
        - name: Note the time
          ansible.builtin.set_fact:
            vitrail_backup_time: "{{ now(utc=true, fmt='%Y%m%d-%H%M%S') }}"

        - name: Create the folder
          ansible.builtin.file:
            path: "{{ vitrail_topology_backups }}"
            state: directory
            mode: "0700"

        - name: Write the backup, and check it
          ansible.builtin.command:
            argv: "{{ vitrail_vtctl + ['coordinator', 'backup', file] + item }}"
          loop: [[], [--verify]]
          changed_when: item == []

        - name: Delete the oldest backups
          ansible.builtin.file:
            path: "{{ item }}"
            state: absent
          loop: "{{ (query('ansible.builtin.fileglob', vitrail_topology_backups ~ '/*.topology') | sort)[:-(vitrail_topology_backups_kept | int)] }}"
