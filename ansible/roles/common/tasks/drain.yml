# Takes this tablet's turn in its replica set, and moves its primary away.
- name: Look whether the tablet is drained already
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: "{{ vitrail_vtctl + ['tablet', 'show', vitrail_alias] }}"
  register: before_drain
  until: before_drain.rc != 5
  changed_when: false
  check_mode: false

- name: Drain the tablet
  vars:
    was_drained: "{{ (before_drain.stdout | from_json).drained }}"
  block:
    # The file tells a later run that the drain is a playbook's, and not an operator's that must stay.
    - name: Note that this host is in maintenance
      when: not was_drained
      ansible.builtin.copy:
        content: "A playbook has drained this host. If it was interrupted, run it again.\n"
        dest: /etc/vitrail/maintenance
        mode: "0644"

    - name: Drain the tablet, once no other of its replica set is drained
      when: not ansible_check_mode
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['host', 'drain', vitrail_alias, '--wait'] + ([] if was_drained else ['--exclusive']) }}"
      register: drain
      until: drain.rc not in [4, 5]
      retries: "{{ vitrail_gate_seconds | int // 2 }}"
      delay: 2
      changed_when: true
  always:
    - name: Take the note back if the drain was refused
      when: drain.rc | default(0) == 4
      ansible.builtin.file:
        path: /etc/vitrail/maintenance
        state: absent
