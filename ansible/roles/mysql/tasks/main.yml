# A MySQL server for the agent to run: the distribution's where it is new enough, else one from an archive. Never MariaDB.
# Sets vitrail_mysql_home. Starts nothing: the guard does.
- name: Install the distribution's server
  ansible.builtin.package:
    name: "{{ vitrail_mysql_package }}"
    state: present
  when: vitrail_mysql_package | length > 0

- name: Check the version of the distribution's server
  when: vitrail_mysql_package | length > 0 or '/usr/sbin/mysqld' in vitrail_paths.stdout_lines
  ansible.builtin.command: /usr/sbin/mysqld --no-defaults --version
  register: mysql_installed
  changed_when: false
  failed_when: false
  check_mode: false

- name: Choose the MySQL installation
  vars:
    said: "{{ mysql_installed.stdout | default('') }}"
    number: "{{ said | regex_search('Ver ([0-9.]+)', '\\1') | default(['0'], true) | first }}"
  ansible.builtin.set_fact:
    vitrail_mysql_home: "{{ '/usr' if 'MariaDB' not in said and number is version('8.0.26', '>=') else vitrail_mysql_prefix }}"

- name: Check that a MySQL is available
  when: vitrail_mysql_home != '/usr'
  ansible.builtin.assert:
    quiet: true
    that: vitrail_mysql_archive | length > 0
    fail_msg: >-
      /usr/sbin/mysqld is not a MySQL of 8.0.26 or newer ({{ mysql_installed.stdout | default('not installed', true) }}).
      Set vitrail_mysql_package or vitrail_mysql_archive; inventory.example says how.

- name: Create MySQL's installation directory
  when: mysql_needs_unpacking
  ansible.builtin.file:
    path: "{{ vitrail_mysql_prefix }}"
    state: directory
    mode: "0755"
  register: mysql_prefix_made

- name: Unpack the server
  when: mysql_needs_unpacking and not (ansible_check_mode and mysql_prefix_made is changed)
  ansible.builtin.unarchive:
    src: "{{ vitrail_mysql_archive }}"
    dest: "{{ vitrail_mysql_prefix }}"
    owner: root
    group: root
    # Written below, once the server has been seen to run: an interrupted unpacking is done again.
    creates: "{{ vitrail_mysql_prefix }}/.unpacked"
  register: mysql_unpacked

- name: Check that the server runs here
  when: not (ansible_check_mode and (mysql_prefix_made is changed or mysql_unpacked is changed))
  ansible.builtin.shell:
    cmd: |
      program={{ vitrail_mysql_home | quote }}/sbin/mysqld
      [ -e "$program" ] || program={{ vitrail_mysql_home | quote }}/bin/mysqld
      "$program" --no-defaults --version
  register: mysql_found
  changed_when: false
  check_mode: false

- name: Mark the archive as unpacked
  when: mysql_needs_unpacking and mysql_found is not skipped
  ansible.builtin.copy:
    content: ""
    dest: "{{ vitrail_mysql_prefix }}/.unpacked"
    mode: "0644"

# Between the steps of an upgrade, the inventory names a MySQL that the primaries must not start yet.
- name: Keep the MySQL that the tablet has
  vars:
    present: "{{ vitrail_paths.stdout_lines | select('match', 'prefix = ') | list }}"
  when: vitrail_keep_mysql | default(false) and present | length > 0
  ansible.builtin.set_fact:
    vitrail_mysql_home: "{{ present[0].split('\"')[1] }}"
