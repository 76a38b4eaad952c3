# Checks the inventory before any host is changed. Then sets up what all hosts need: account, directories, programs and units.
- name: Check the groups
  run_once: true
  ansible.builtin.assert:
    quiet: true
    that:
      - groups['coordinators'] | default([]) | length in [1, 3, 5]
      - groups['agents'] | default([]) | length > 0
    fail_msg: >-
      The inventory needs a group 'coordinators' of one, three or five hosts and a group 'agents' of at least one;
      it has {{ groups['coordinators'] | default([]) | length }} and {{ groups['agents'] | default([]) | length }}.

- name: Find the packages
  ansible.builtin.include_tasks: find_packages.yml
  when: vitrail_packages | length > 0

- name: Find the programs
  ansible.builtin.include_tasks: find_programs.yml
  when: vitrail_packages | length == 0

- name: Create the certificate authority
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: ["{{ vitrail_controller_vtctl }}", pki, --pki-dir, "{{ vitrail_pki }}", init]
    creates: "{{ vitrail_pki }}/ca/current.pem"

- name: Issue the operator's certificate
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: ["{{ vitrail_controller_vtctl }}", pki, --pki-dir, "{{ vitrail_pki }}", issue, operator, admin]
    creates: "{{ vitrail_pki }}/issued/operator-admin/certificate.pem"

- name: Check the coordinators' member ids
  run_once: true
  vars:
    numbers: "{{ groups['coordinators'] | map('extract', hostvars) | selectattr('vitrail_member_id', 'defined') | map(attribute='vitrail_member_id') | map('int') | list }}"
  ansible.builtin.assert:
    quiet: true
    that:
      - numbers | unique | length == groups['coordinators'] | length
      - numbers | min > 0
    fail_msg: >-
      Every host of 'coordinators' needs a unique vitrail_member_id, an integer of at least 1; the inventory has {{ numbers }}.

- name: Check the aliases of the tablets
  run_once: true
  vars:
    aliases: "{{ groups['agents'] | map('extract', hostvars) | selectattr('vitrail_alias', 'defined') | map(attribute='vitrail_alias') | list }}"
  ansible.builtin.assert:
    quiet: true
    that:
      - aliases | unique | length == aliases | length
      - aliases | reject('match', '^[a-z][a-z0-9_]*-[1-9][0-9]*$') | length == 0
    fail_msg: >-
      An alias is a cell and a number, as in zone1-100, and no two hosts may have the same; the inventory has {{ aliases }}.

- name: Check this host's settings
  ansible.builtin.assert:
    quiet: true
    that:
      - vitrail_address in ansible_facts['all_ipv4_addresses']
      - vitrail_kind in ['replica', 'rdonly']
      - ansible_facts['service_mgr'] == 'systemd'
    fail_msg: >-
      vitrail_address must be an IPv4 address of the host itself (it is '{{ vitrail_address }}', the host has
      {{ ansible_facts['all_ipv4_addresses'] | join(', ') }}), vitrail_kind must be replica or rdonly (it is
      '{{ vitrail_kind }}'), and the init system must be systemd (it is {{ ansible_facts['service_mgr'] }}).

- name: Look for the account
  ansible.builtin.command:
    argv: [id, -u, vitrail]
  register: account_before
  changed_when: false
  failed_when: false
  check_mode: false

# An account that exists keeps its uid and gid, because its files and processes use them.
- name: Create the group
  when: account_before.rc != 0
  ansible.builtin.group:
    name: vitrail
    gid: "{{ vitrail_uid }}"
    system: true

- name: Create the account
  ansible.builtin.user:
    name: vitrail
    uid: "{{ vitrail_uid if account_before.rc != 0 else omit }}"
    group: "{{ 'vitrail' if account_before.rc != 0 else omit }}"
    system: true
    home: /var/lib/vitrail
    create_home: false
    shell: /usr/sbin/nologin

- name: Note the account's uid
  ansible.builtin.set_fact:
    vitrail_uid_here: "{{ (account_before.stdout if account_before.rc == 0 else vitrail_uid) | string }}"

- name: Create the folders
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    owner: "{{ item.owner }}"
    group: vitrail
    mode: "0750"
  loop:
    - { path: /etc/vitrail, owner: root }
    - { path: /var/lib/vitrail, owner: vitrail }
  loop_control:
    label: "{{ item.path }}"

- name: Install from packages
  ansible.builtin.include_tasks: install_packages.yml
  when: vitrail_packages | length > 0

- name: Install without packages
  ansible.builtin.include_tasks: copy_programs.yml
  when: vitrail_packages | length == 0
