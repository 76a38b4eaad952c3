# The agent, and on a tablet the guard of its mysqld. Starts them; a restart of a running agent is left to
# site.yml, one host at a time. The guard is never restarted here: that would restart mysqld.
- name: Write the cluster's credentials
  no_log: true
  ansible.builtin.template:
    src: credentials.toml.j2
    dest: /etc/vitrail/credentials.toml
    owner: vitrail
    group: vitrail
    mode: "0600"

- name: Hash the router users' passwords
  no_log: true
  ansible.builtin.command:
    argv: ["{{ vitrail_bin_dir }}/vt-agent", hash-password, --name, "{{ item.name }}"]
    stdin: "{{ item.password }}"
  loop: "{{ vitrail_users }}"
  register: agent_users_hashed
  changed_when: false
  check_mode: false

- name: Write the routers' users
  no_log: true
  ansible.builtin.copy:
    content: |
      # Written by Ansible; changes made here are lost.
      {% for entry in agent_users_hashed.results %}
      {{ entry.stdout }}

      {% endfor %}
    dest: /etc/vitrail/users.toml
    owner: vitrail
    group: vitrail
    mode: "0600"

- name: Write the extra settings of mysqld
  ansible.builtin.copy:
    content: |
      # Written by Ansible; changes made here are lost. Read by mysqld after the agent's own settings.
      [mysqld]
      {{ vitrail_my_cnf }}
    dest: /etc/vitrail/my.cnf
    owner: root
    group: vitrail
    mode: "0640"
  when: vitrail_is_tablet

- name: Install the agent's certificate
  ansible.builtin.include_role:
    name: common
    tasks_from: certificates
  vars:
    certificate_role: agent
    certificate_name: "{{ vitrail_alias | default(inventory_hostname) }}"

- name: Write agent.toml
  ansible.builtin.template:
    src: agent.toml.j2
    dest: /etc/vitrail/agent.toml
    owner: root
    group: vitrail
    mode: "0640"
    validate: "{{ vitrail_bin_dir }}/vt-agent check-config --config %s"

- name: Prepare the units for a data directory elsewhere
  when: vitrail_is_tablet and not vitrail_mysqld_data_dir.startswith('/var/lib/vitrail/')
  block:
    - name: Create the units' drop-in directories
      ansible.builtin.file:
        path: "/etc/systemd/system/{{ item }}.service.d"
        state: directory
        mode: "0755"
      loop: [vt-mysqld, vt-agent]

    - name: Find the mount unit of the data directory
      ansible.builtin.shell:
        cmd: |
          set -e
          directory={{ vitrail_mysqld_data_dir | quote }}
          [ -d "$directory" ] || directory=$(dirname "$directory")
          systemd-escape --path --suffix=mount "$(stat --format=%m "$directory")"
      register: agent_mount
      changed_when: false
      check_mode: false

    - name: Let the units write mysqld's data directory, and wait for its volume
      ansible.builtin.copy:
        # Not RequiresMountsFor=, which would stop mysqld together with the mount unit.
        content: |
          [Unit]
          After={{ agent_mount.stdout }}
          [Service]
          ReadWritePaths={{ vitrail_mysqld_data_dir | dirname }}
        dest: "/etc/systemd/system/{{ item }}.service.d/data-dir.conf"
        mode: "0644"
      loop: [vt-mysqld, vt-agent]

- name: Start the guard of mysqld
  when: vitrail_is_tablet
  ansible.builtin.systemd:
    name: vt-mysqld
    enabled: true
    state: started
    # systemd may not have read a drop-in that an interrupted run wrote.
    daemon_reload: true

- name: Start the agent
  ansible.builtin.systemd:
    name: vt-agent
    enabled: true
    state: started

- name: Check whether the agent needs a restart
  ansible.builtin.import_tasks: restart_due.yml
