# Waits until the coordinators allow a part of this host to stop. Every playbook asks this, and decides nothing itself.
# Takes part, which is coordinator, agent or mysqld.
- name: "Wait until it is safe to stop the {{ part }}"
  when: not ansible_check_mode
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: "{{ vitrail_vtctl + ['host', 'may-stop', vitrail_address if part == 'coordinator' else vitrail_alias, '--what', part] }}"
  register: gate
  # 4 is a refusal, and 5 means that the coordinators have no leader. 3 is a program that has not joined the cluster.
  until: gate.rc not in [4, 5]
  retries: "{{ vitrail_gate_seconds | int // 2 }}"
  delay: 2
  failed_when: gate.rc not in [0, 3]
  changed_when: false
