# Checks the inventory before anything is touched, then what all hosts have: account, folders, programs.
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

- name: Check the programs on the controller
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.stat:
    path: "{{ vitrail_binaries }}/{{ item }}"
    get_checksum: false
  loop: [vt-coordinator, vt-agent, vtctl]
  register: programs

- name: Check that the programs are there
  run_once: true
  ansible.builtin.assert:
    quiet: true
    that: programs.results | map(attribute='stat') | selectattr('executable', 'defined') | selectattr('executable') | length == 3
    fail_msg: >-
      vitrail_binaries is '{{ vitrail_binaries }}', which does not hold vt-coordinator, vt-agent and vtctl.
      Run `make build`, or name the folder that has them.

- name: Make the PKI
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: ["{{ vitrail_binaries }}/vtctl", pki, --pki-dir, "{{ vitrail_pki }}", init]
    creates: "{{ vitrail_pki }}/ca/current.pem"

- name: Make the operator's certificate
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: ["{{ vitrail_binaries }}/vtctl", pki, --pki-dir, "{{ vitrail_pki }}", issue, operator, admin]
    creates: "{{ vitrail_pki }}/issued/operator-admin/certificate.pem"

- name: Check the numbers of the coordinators
  run_once: true
  vars:
    numbers: "{{ groups['coordinators'] | map('extract', hostvars) | selectattr('vitrail_member_id', 'defined') | map(attribute='vitrail_member_id') | map('int') | list }}"
  ansible.builtin.assert:
    quiet: true
    that:
      - numbers | unique | length == groups['coordinators'] | length
      - numbers | min > 0
    fail_msg: >-
      Every host of 'coordinators' needs a vitrail_member_id of its own, a whole number from 1; the inventory has {{ numbers }}.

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
      '{{ vitrail_kind }}'), and systemd must run the host (it is {{ ansible_facts['service_mgr'] }}).

- name: Look for the account
  ansible.builtin.command:
    argv: [id, -u, vitrail]
  register: account_before
  changed_when: false
  failed_when: false
  check_mode: false

# An account that exists keeps its numbers: its files and running programs have them.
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

- name: Note the account's number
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

- name: Copy the programs
  ansible.builtin.copy:
    src: "{{ vitrail_binaries }}/{{ item }}"
    dest: "/usr/local/bin/{{ item }}"
    owner: root
    group: root
    mode: "0755"
  loop: [vt-coordinator, vt-agent, vtctl]
