# Restarts the coordinator or the agent of this host, behind the gate. Takes program.
- name: Ask the gate
  ansible.builtin.import_tasks: gate.yml
  vars:
    part: "{{ program }}"
  when: vitrail_has_gate and (program == 'coordinator' or vitrail_is_tablet)

- name: Restart the agent
  when: program == 'agent'
  ansible.builtin.import_role:
    name: agent
    tasks_from: restart

- name: Restart the coordinator
  when: program == 'coordinator' and vitrail_coordinator_user == vitrail_coordinator_next_user
  ansible.builtin.systemd:
    name: vt-coordinator
    state: restarted
    # systemd may not have read a unit that an interrupted run wrote.
    daemon_reload: true

- name: Restart the coordinator under its other account
  when: program == 'coordinator' and vitrail_coordinator_user != vitrail_coordinator_next_user
  ansible.builtin.include_role:
    name: coordinator
    tasks_from: change_account

- name: Wait until it is back
  ansible.builtin.import_tasks: ready.yml
