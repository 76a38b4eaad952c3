# One step of replacing the CA. Takes ca_step: 1 trusts a new CA, 2 issues all certificates with it, 3 stops trusting the old one.
# The PKI says which step is due, so a step that is done already changes nothing.
- name: List the certificates
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: "{{ vitrail_pki_command + ['show'] }}"
  register: certificates
  changed_when: false
  check_mode: false

- name: "Change the PKI for step {{ ca_step }}"
  run_once: true
  delegate_to: localhost
  become: false
  vars:
    has_two: "{{ certificates.stdout | from_json | selectattr('role', 'eq', 'ca') | list | length > 1 }}"
    has_old: "{{ certificates.stdout | from_json | rejectattr('role', 'eq', 'ca') | rejectattr('current') | list | length > 0 }}"
  when: "[not has_two, has_two and has_old, has_two][ca_step - 1]"
  ansible.builtin.command:
    argv: "{{ vitrail_pki_command + ['rotate'] + [['ca'], [], ['finish']][ca_step - 1] }}"
  changed_when: true

- name: Spread the files
  ansible.builtin.include_tasks: spread_certificates.yml
