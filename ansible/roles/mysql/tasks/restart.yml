# Restarts this host's mysqld behind the gate, if vitrail_restart_mysqld says so, and ends a maintenance that was interrupted.
# With vitrail_upgrading, mysqld comes back as the one in vitrail_mysql_home.
- name: Restart mysqld
  when: vitrail_restart_mysqld
  block:
    - name: Drain the tablet
      ansible.builtin.import_role:
        name: common
        tasks_from: drain

    - name: Ask the gate
      ansible.builtin.import_role:
        name: common
        tasks_from: gate
      vars:
        part: mysqld

    # Only now, because from here on a crash would start the new version too.
    - name: Name the new MySQL in agent.toml
      when: vitrail_upgrading | default(false)
      ansible.builtin.lineinfile:
        path: /etc/vitrail/agent.toml
        regexp: "^prefix = "
        line: 'prefix = "{{ vitrail_mysql_home }}"'
        insertafter: '^\[mysqld\]'

    # The agent writes mysqld's settings, and reads its own only when it starts.
    - name: Check whether the agent needs a restart
      ansible.builtin.import_role:
        name: agent
        tasks_from: restart_due

    - name: Restart the agent
      when: vitrail_restart_agent
      ansible.builtin.import_role:
        name: agent
        tasks_from: restart

    - name: Restart the guard and mysqld
      ansible.builtin.systemd:
        name: vt-mysqld
        state: restarted
        daemon_reload: true

- name: Bring the tablet back
  when: not ansible_check_mode
  block:
    - name: Start the guard and the agent, if an interrupted run has left them stopped
      ansible.builtin.systemd:
        name: "{{ item }}"
        state: started
      loop: [vt-mysqld, vt-agent]

    # Until then the coordinators may still have a report from before the restart.
    - name: Wait until mysqld answers
      ansible.builtin.uri:
        url: "https://{{ vitrail_address }}:{{ vitrail_agent_http_port }}/readyz"
        ca_path: /etc/vitrail/tls/agent/ca.pem
      register: ready
      until: ready is succeeded
      retries: "{{ vitrail_catch_up_seconds | int }}"
      delay: 1

    - name: Wait until it has caught up
      ansible.builtin.import_role:
        name: common
        tasks_from: caught_up

    - name: Look whether the drain is the playbook's
      ansible.builtin.stat:
        path: /etc/vitrail/maintenance
        get_checksum: false
      register: maintenance

    - name: Undrain the tablet
      when: maintenance.stat.exists
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['host', 'undrain', vitrail_alias] }}"
      changed_when: true

    - name: Note that the maintenance is over
      ansible.builtin.file:
        path: /etc/vitrail/maintenance
        state: absent
