# Replaces the agent. A reload keeps its clients connected to the old router, until they leave.
- name: Restart the agent without disconnecting its clients
  # The sessions of the old router would keep the old accounts.
  when: not vitrail_users_changed
  ansible.builtin.systemd:
    name: vt-agent
    state: reloaded
    # systemd may not have read a unit that an interrupted run wrote.
    daemon_reload: true
  register: reloaded
  # Agents of release 0.3.0 and older can neither hand over nor take over.
  failed_when: false

- name: Restart the agent and disconnect its clients
  when: vitrail_users_changed or reloaded.status is not defined
  ansible.builtin.systemd:
    name: vt-agent
    state: restarted
    daemon_reload: true
