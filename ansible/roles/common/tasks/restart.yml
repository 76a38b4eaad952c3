# Restarts the coordinator or the agent of this host, behind the gate. Takes program.
- name: Ask the gate
  ansible.builtin.import_tasks: gate.yml
  vars:
    part: "{{ program }}"
  when: vitrail_has_gate and (program == 'coordinator' or vitrail_is_tablet)

- name: "Restart the {{ program }}"
  ansible.builtin.systemd:
    name: "vt-{{ program }}"
    state: restarted
    # systemd may not have read a unit that an interrupted run wrote.
    daemon_reload: true

- name: Wait until it is back
  ansible.builtin.import_tasks: ready.yml
