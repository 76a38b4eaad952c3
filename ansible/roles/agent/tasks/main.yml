# The agent, and on a tablet the guard of its mysqld. Starts them; a restart of a running agent is left to
# site.yml, one host at a time. The guard is never restarted here: that would restart mysqld.
- name: Hash the router users' passwords
  no_log: true
  ansible.builtin.command:
    argv: ["{{ vitrail_bin_dir }}/vt-agent", hash-password, --name, "{{ item.name }}"]
    stdin: "{{ item.password }}"
  loop: "{{ vitrail_users }}"
  register: agent_users_hashed
  changed_when: false
  check_mode: false

# Other passwords would lock the host out: its mysqld and the other hosts must take them over in steps.
- name: Keep the passwords that the host has
  vars:
    password_step: forget
  when:
    - "'/etc/vitrail/credentials.toml' in vitrail_survey.stdout_lines | map('split') | map('last')"
    - lookup('ansible.builtin.template', playbook_dir ~ '/roles/agent/templates/credentials.toml.j2') | hash('sha256') not in vitrail_survey.stdout
  block:
    - name: Read the host's passwords
      ansible.builtin.import_tasks: read_passwords.yml

    - name: Warn that a change of passwords is unfinished
      when: vitrail_present_passwords | flatten | select | difference(vitrail_passwords.items() | flatten | map('string')) | length > 0
      ansible.builtin.debug:
        msg: "WARNING: this host keeps internal passwords that are not the inventory's. Run change-passwords.yml."

- name: Write the secrets
  no_log: true
  ansible.builtin.import_role:
    name: common
    tasks_from: files
  vars:
    what: the cluster's credentials and the routers' users
    password_step: keep
    files:
      /etc/vitrail/credentials.toml:
        content: "{{ lookup('ansible.builtin.template', playbook_dir ~ '/roles/agent/templates/credentials.toml.j2') }}"
        owner: vitrail
        group: vitrail
        mode: "0600"
      /etc/vitrail/users.toml:
        content: |
          # Written by Ansible; changes made here are lost.
          {% for entry in agent_users_hashed.results %}
          {{ entry.stdout }}

          {% endfor %}
        owner: vitrail
        group: vitrail
        mode: "0600"

- name: Write the extra settings of mysqld
  when: vitrail_is_tablet
  ansible.builtin.import_role:
    name: common
    tasks_from: files
  vars:
    what: the extra settings of mysqld
    files:
      /etc/vitrail/my.cnf:
        content: |
          # Written by Ansible; changes made here are lost. Read by mysqld after the agent's own settings.
          [mysqld]
          {% if vitrail_shows_certificate %}
          # The agent's certificate, for vitrail_server_tls.
          ssl_cert = /etc/vitrail/tls/agent/certificate.pem
          ssl_key = /etc/vitrail/tls/agent/key.pem
          ssl_ca = /etc/vitrail/tls/agent/ca.pem
          {% endif %}
          {{ vitrail_my_cnf }}
        group: vitrail
        mode: "0640"

- name: Install the agent's certificate
  ansible.builtin.include_role:
    name: common
    tasks_from: certificates
  vars:
    certificate_role: agent
    certificate_name: "{{ vitrail_alias | default(inventory_hostname) }}"

- name: Say that verification must wait
  when: vitrail_server_tls == 'verify' and not vitrail_verifies
  run_once: true
  ansible.builtin.debug:
    msg: >-
      WARNING: vitrail_server_tls=verify is not in effect yet, because not every mysqld is known to show its agent's certificate.
      Run restart-mysqld.yml, and then site.yml without --limit.

- name: Say that the cluster's settings of TLS are unknown
  when: not vitrail_is_new and '/etc/vitrail/agent.toml' not in vitrail_found and 'auto' in [vitrail_server_tls, vitrail_tls_required]
  run_once: true
  ansible.builtin.debug:
    msg: >-
      WARNING: this run sees no agent that is set up, so it cannot tell whether the cluster verifies servers and requires TLS.
      Run site.yml without --limit to give the new host the same settings.

- name: Write agent.toml
  ansible.builtin.import_role:
    name: common
    tasks_from: files
  vars:
    what: agent.toml
    files:
      /etc/vitrail/agent.toml:
        content: "{{ lookup('ansible.builtin.template', playbook_dir ~ '/roles/agent/templates/agent.toml.j2') }}"
        group: vitrail
        mode: "0640"
        validate: "{{ vitrail_bin_dir }}/vt-agent check-config --config %s"

- name: Prepare the units for a data directory elsewhere
  when: vitrail_is_tablet and not vitrail_mysqld_data_dir.startswith('/var/lib/vitrail/')
  ansible.builtin.include_tasks: data_directory.yml

- name: Start the guard of mysqld
  when: vitrail_is_tablet and 'service vt-mysqld enabled active' not in vitrail_survey.stdout_lines
  ansible.builtin.systemd:
    name: vt-mysqld
    enabled: true
    state: started
    # systemd may not have read a drop-in that an interrupted run wrote.
    daemon_reload: true

- name: Start the agent
  when: "'service vt-agent enabled active' not in vitrail_survey.stdout_lines"
  ansible.builtin.systemd:
    name: vt-agent
    enabled: true
    state: started
    daemon_reload: true

- name: Check whether the agent needs a restart
  ansible.builtin.import_tasks: restart_due.yml

# Its turn may be far off, and it must have its new drop-ins if something else restarts it before.
- name: Make systemd read the units
  when: vitrail_restart_agent
  ansible.builtin.systemd:
    daemon_reload: true
