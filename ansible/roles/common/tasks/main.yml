# Sets up what all hosts need: certificate authority, account, directories, programs and units.
- name: Create the certificate authority
  when: (vitrail_pki ~ '/ca/current.pem') is not exists
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: "{{ vitrail_pki_command + ['init'] }}"
    creates: "{{ vitrail_pki }}/ca/current.pem"

- name: Issue the operator's certificate
  when: (vitrail_pki ~ '/issued/operator-admin/certificate.pem') is not exists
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

- name: List the certificates
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: "{{ vitrail_pki_command + ['show'] }}"
  register: certificates
  changed_when: false
  check_mode: false

- name: Look at the host
  ansible.builtin.import_tasks: survey.yml

- name: Check that the new programs can run beside the running ones
  vars:
    older_programs: "{{ vitrail_survey.stdout_lines | select('match', 'vtctl 0[.][0-3][.]') | list }}"
    running_services: "{{ vitrail_survey.stdout_lines | select('match', 'service vt-(agent|coordinator) .* active$') | list }}"
  ansible.builtin.assert:
    quiet: true
    that: older_programs | length == 0 or running_services | length == 0
    fail_msg: >-
      This host runs a release of Vitrail before 0.4.0, which cannot run beside this one. Upgrade the cluster to 0.4.0 first;
      see docs/operations/upgrades.md#upgrade-from-an-older-release.

- name: Note the account's uid
  vars:
    uids: "{{ vitrail_survey.stdout_lines | select('match', 'uid vitrail ') | map('split') | map('last') | list }}"
  ansible.builtin.set_fact:
    vitrail_has_account: "{{ uids | length > 0 }}"
    vitrail_uid_here: "{{ uids | first | default(vitrail_uid) | string }}"

# An account that exists keeps its uid and gid, because its files and processes use them.
- name: Create the group
  when: not vitrail_has_account
  ansible.builtin.group:
    name: vitrail
    gid: "{{ vitrail_uid }}"
    system: true

- name: Create the account
  when: "'account vitrail /var/lib/vitrail /usr/sbin/nologin' not in vitrail_survey.stdout_lines"
  ansible.builtin.user:
    name: vitrail
    uid: "{{ omit if vitrail_has_account else vitrail_uid }}"
    group: "{{ omit if vitrail_has_account else 'vitrail' }}"
    system: true
    home: /var/lib/vitrail
    create_home: false
    shell: /usr/sbin/nologin

- name: Create the coordinator's account
  when:
    - vitrail_is_coordinator and vitrail_coordinator_next_user != 'vitrail'
    - "['account', vitrail_coordinator_next_user, vitrail_coordinator_dir, '/usr/sbin/nologin'] | join(' ') not in vitrail_survey.stdout_lines"
  ansible.builtin.user:
    name: "{{ vitrail_coordinator_next_user }}"
    system: true
    home: "{{ vitrail_coordinator_dir }}"
    create_home: false
    shell: /usr/sbin/nologin

# Every secret in /etc/vitrail has an owner and a mode of its own.
- name: Create the folders
  ansible.builtin.import_tasks: folders.yml
  vars:
    what: the folders
    folders:
      /etc/vitrail: { mode: "0755" }
      /etc/vitrail/tls: { mode: "0755" }
      /var/lib/vitrail: { owner: vitrail, group: vitrail, mode: "0750" }

- name: Install from packages
  ansible.builtin.include_tasks: install_packages.yml
  when: vitrail_packages | length > 0

- name: Install without packages
  ansible.builtin.include_tasks: copy_programs.yml
  when: vitrail_packages | length == 0
