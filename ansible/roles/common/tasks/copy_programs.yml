# Without vitrail_packages: copies the programs to /usr/local/bin, and this host's units to /etc/systemd/system.
- name: Copy the programs
  ansible.builtin.copy:
    src: "{{ vitrail_binaries }}/{{ item }}"
    dest: "/usr/local/bin/{{ item }}"
    owner: root
    group: root
    mode: "0755"
  loop: [vt-coordinator, vt-agent, vtctl]

- name: Install the units
  ansible.builtin.copy:
    content: >-
      {{ lookup('ansible.builtin.file', playbook_dir ~ '/../systemd/' ~ item ~ '.service', rstrip=false)
         | replace('=/usr/bin/vt-', '=/usr/local/bin/vt-') }}
    dest: "/etc/systemd/system/{{ item }}.service"
    mode: "0644"
  loop: >-
    {{ (['vt-coordinator'] if vitrail_is_coordinator else []) + (['vt-mysqld'] if vitrail_is_tablet else []) + (['vt-agent'] if vitrail_is_agent else []) }}

- name: Make systemd read the units
  ansible.builtin.systemd:
    daemon_reload: true
