# Replaces the agent. A reload keeps its clients connected to the old router, until they leave. Their sessions would keep
# the old accounts, so a change of the users file disconnects them.
- name: Restart the agent
  ansible.builtin.systemd:
    name: vt-agent
    state: "{{ 'restarted' if vitrail_users_changed else 'reloaded' }}"
    # systemd may not have read a unit that an interrupted run wrote.
    daemon_reload: true
