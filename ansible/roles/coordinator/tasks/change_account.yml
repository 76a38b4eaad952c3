# Restarts the coordinator under its other account. Its files change their owner only now, because it must be able to read them
# as long as it runs. After an interruption it is stopped, and the next run sets it up with that account.
- name: Stop the coordinator
  ansible.builtin.systemd:
    name: vt-coordinator
    state: stopped

- name: Note its new account
  ansible.builtin.set_fact:
    vitrail_coordinator_user: "{{ vitrail_coordinator_next_user }}"

- name: Look at the host
  ansible.builtin.import_role:
    name: common
    tasks_from: survey

- name: Let it read the backup key
  when: vitrail_backup_store != ''
  ansible.builtin.include_role:
    name: backup

- name: Give it its files, and start it
  ansible.builtin.include_role:
    name: coordinator
