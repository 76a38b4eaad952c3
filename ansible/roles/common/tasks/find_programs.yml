# Without vitrail_packages: checks the programs on the controller, and that no package is installed on the host.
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
      vitrail_binaries is '{{ vitrail_binaries }}', which does not contain vt-coordinator, vt-agent and vtctl.
      Run `make build`, name the directory that has them, or set vitrail_packages.

- name: Look for Vitrail's packages
  ansible.builtin.command:
    argv: [dpkg-query, --show, "--showformat=${db:Status-Status}\n", vitrail-agent, vitrail-coordinator]
  register: packages_before
  changed_when: false
  failed_when: false
  check_mode: false

- name: Check that the host does not use the packages
  ansible.builtin.assert:
    quiet: true
    that: "'installed' not in packages_before.stdout_lines | default([])"
    fail_msg: >-
      This host has Vitrail's Debian packages, and programs in /usr/local/bin would hide them. Set vitrail_packages to the
      directory with the results of `make packages`.
