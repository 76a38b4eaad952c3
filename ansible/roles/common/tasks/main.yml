# Sets up what all hosts need: certificate authority, account, directories, programs and units.
- name: Create the certificate authority
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: "{{ vitrail_pki_command + ['init'] }}"
    creates: "{{ vitrail_pki }}/ca/current.pem"

- name: Issue the operator's certificate
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: "{{ vitrail_pki_command + ['issue', 'operator', 'admin'] }}"
    creates: "{{ vitrail_pki }}/issued/operator-admin/certificate.pem"

- name: Stop a check of a host that is not set up
  when: ansible_check_mode and not vitrail_is_set_up
  block:
    - name: Say what a run would do
      ansible.builtin.debug:
        msg: Vitrail would be installed, configured and started. The single steps cannot be shown, because each needs the one before.
      changed_when: true
    - name: Leave this host
      ansible.builtin.meta: end_host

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

- name: Create the coordinator's account
  when: vitrail_is_coordinator and vitrail_coordinator_user != 'vitrail'
  ansible.builtin.user:
    name: "{{ vitrail_coordinator_user }}"
    system: true
    home: "{{ vitrail_coordinator_dir }}"
    create_home: false
    shell: /usr/sbin/nologin

- name: Note the account's uid
  ansible.builtin.set_fact:
    vitrail_uid_here: "{{ (account_before.stdout if account_before.rc == 0 else vitrail_uid) | string }}"

# Every secret in /etc/vitrail has an owner and a mode of its own.
- name: Create the folders
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    owner: "{{ item.owner }}"
    group: "{{ item.owner }}"
    mode: "{{ item.mode }}"
  loop:
    - { path: /etc/vitrail, owner: root, mode: "0755" }
    - { path: /etc/vitrail/tls, owner: root, mode: "0755" }
    - { path: /var/lib/vitrail, owner: vitrail, mode: "0750" }
  loop_control:
    label: "{{ item.path }}"

- name: Install from packages
  ansible.builtin.include_tasks: install_packages.yml
  when: vitrail_packages | length > 0

- name: Install without packages
  ansible.builtin.include_tasks: copy_programs.yml
  when: vitrail_packages | length == 0
