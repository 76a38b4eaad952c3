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
  when: is_tablet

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

- name: Create the units' drop-in directories
  when: is_tablet and not vitrail_mysqld_data_dir.startswith('/var/lib/vitrail/')
  ansible.builtin.file:
    path: "/etc/systemd/system/{{ item }}.service.d"
    state: directory
    mode: "0755"
  loop: [vt-mysqld, vt-agent]

- name: Let the units write mysqld's data directory
  when: is_tablet and not vitrail_mysqld_data_dir.startswith('/var/lib/vitrail/')
  ansible.builtin.copy:
    content: |
      [Service]
      ReadWritePaths={{ vitrail_mysqld_data_dir | dirname }}
    dest: "/etc/systemd/system/{{ item }}.service.d/data-dir.conf"
    mode: "0644"
  loop: [vt-mysqld, vt-agent]
  register: agent_drop_ins

- name: Start the guard of mysqld
  when: is_tablet
  ansible.builtin.systemd:
    name: vt-mysqld
    enabled: true
    state: started
    daemon_reload: "{{ agent_drop_ins is changed }}"

- name: Start the agent
  ansible.builtin.systemd:
    name: vt-agent
    enabled: true
    state: started

- name: Note the agent's HTTP address
  ansible.builtin.set_fact:
    vitrail_agent_http: "{{ vitrail_address }}:{{ vitrail_agent_http_port }}"

- name: Check whether the agent needs a restart
  ansible.builtin.include_role:
    name: common
    tasks_from: restart_due
  vars:
    unit: vt-agent
    fact: vitrail_restart_agent
    files: >-
      {{ ['/etc/vitrail/agent.toml', '/etc/vitrail/credentials.toml', '/etc/vitrail/users.toml']
         + (['/etc/vitrail/my.cnf'] if is_tablet else []) }}
