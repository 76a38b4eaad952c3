# Changes nothing. It fails if `vtctl doctor` has a warning or worse, or if a certificate expires soon, and names the
# restarts that are pending.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Check the cluster
  hosts: coordinators:agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Compare the coordinator with its files
      when: vitrail_is_coordinator and vitrail_is_set_up
      ansible.builtin.import_role:
        name: coordinator
        tasks_from: restart_due

    - name: Compare the agent with its files
      when: vitrail_is_agent and vitrail_is_set_up
      ansible.builtin.import_role:
        name: agent
        tasks_from: restart_due

    - name: Compare mysqld with its files
      when: vitrail_is_tablet and vitrail_is_set_up
      ansible.builtin.import_role:
        name: mysql
        tasks_from: restart_due

    - name: Name the pending work of site.yml
      when: not vitrail_is_set_up or vitrail_restart_coordinator | default(false) or vitrail_restart_agent | default(false)
      ansible.builtin.debug:
        msg: >-
          This host is not set up, or its agent or coordinator is older than its files: run site.yml.

    - name: Name the pending work of restart-mysqld.yml
      when: vitrail_restart_mysqld | default(false)
      ansible.builtin.debug:
        msg: >-
          mysqld is older than {{ newer_than_mysqld.stdout_lines | join(', ') }}: run restart-mysqld.yml.

    - name: Ask the doctor
      run_once: true
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['doctor'] }}"
      register: doctor
      changed_when: false
      failed_when: doctor.rc not in [0, 1]
      check_mode: false

    - name: List the certificates
      run_once: true
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_pki_command + ['show'] }}"
      register: certificates
      changed_when: false
      check_mode: false

    - name: Show the findings
      run_once: true
      ansible.builtin.debug:
        msg: "{{ item.severity }}: {{ item.sentence }}. {{ item.next_step }}."
      loop: "{{ doctor.stdout | from_json }}"
      loop_control:
        label: "{{ item.id }}"

    - name: Check that nobody has to act
      run_once: true
      vars:
        serious: "{{ doctor.stdout | from_json | rejectattr('severity', 'eq', 'note') | map(attribute='id') | unique | list }}"
        expiring: "{{ certificates.stdout | from_json | selectattr('days_left', 'lt', vitrail_renew_within_days | int) | map(attribute='name') | list }}"
      ansible.builtin.assert:
        quiet: true
        that: serious | length == 0 and expiring | length == 0
        fail_msg: >-
          Findings: {{ serious | join(', ') or 'none' }}. Certificates for rotate-certificates.yml: {{ expiring | join(', ') or 'none' }}.
