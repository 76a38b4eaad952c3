# Upgrades Vitrail to the packages or programs that the inventory names. It saves the topology first, unless all hosts have
# them already. Then it restarts the coordinators, the routers without a tablet and the tablets' agents. mysqld keeps running.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Find out whether there is anything to upgrade
  hosts: coordinators:agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Load the settings
      ansible.builtin.import_role:
        name: common
        tasks_from: settings

    - name: Check that a leading coordinator answers
      run_once: true
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['coordinator', 'list'] }}"
      changed_when: false
      check_mode: false

    - name: Look at the installed vtctl
      ansible.builtin.stat:
        path: "{{ vitrail_bin_dir }}/vtctl"
      register: installed

    - name: Look at the new vtctl
      run_once: true
      delegate_to: localhost
      become: false
      ansible.builtin.stat:
        path: "{{ vitrail_controller_vtctl }}"
        follow: true
      register: wanted

    - name: Note whether this host has another version
      when: installed.stat.checksum | default('') != wanted.stat.checksum
      ansible.builtin.group_by:
        key: vitrail_outdated
      changed_when: false

- name: Back up the topology
  ansible.builtin.import_playbook: backup-topology.yml
  vars:
    vitrail_backup_hosts: vitrail_outdated

- name: Install and restart
  ansible.builtin.import_playbook: site.yml
  vars:
    vitrail_keep_mysql: true
