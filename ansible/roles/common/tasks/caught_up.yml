# Waits until this host's tablet is the primary, or has caught up. The coordinators choose which replicas acknowledge.
- name: Wait until the tablet has caught up
  when: not ansible_check_mode
  delegate_to: localhost
  become: false
  vars:
    shown: "{{ caught_up.stdout | default('{}', true) | from_json }}"
    report: "{{ shown.report | default({}, true) }}"
  ansible.builtin.command:
    argv: "{{ vitrail_vtctl + ['tablet', 'show', vitrail_alias] }}"
  register: caught_up
  until: >-
    caught_up.rc == 0 and report.mysqld | default('') == 'running' and (report.serving_epoch is not none
    or report.replication is not none and [report.replication.io, report.replication.sql] == ['on', 'on']
    and report.replication.lag_ms is not none and report.replication.lag_ms < 2000)
  retries: "{{ vitrail_catch_up_seconds | int // 2 }}"
  delay: 2
  changed_when: false
