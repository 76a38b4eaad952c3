# Asks the coordinators for the tablets and for their own group, and sets vitrail_tablets and vitrail_group.
- name: List the tablets and the coordinators
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.command:
    argv: "{{ vitrail_vtctl + [item, 'list'] }}"
  loop: [tablet, coordinator]
  register: listed
  changed_when: false
  check_mode: false

- name: Note the tablets and the coordinators
  run_once: true
  ansible.builtin.set_fact:
    vitrail_tablets: "{{ listed.results[0].stdout | from_json }}"
    vitrail_group: "{{ listed.results[1].stdout | from_json }}"
