# Renews the certificates that expire soon, and copies them to the hosts. Nothing restarts.
# `-e vitrail_ca_step=N` replaces the CA instead, in three steps; `-e vitrail_ca_step=all` takes them all.
# See docs/operations/certificates.md.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Rotate the certificates
  hosts: coordinators:agents:monitoring
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Load the settings
      ansible.builtin.import_role:
        name: common
        tasks_from: settings

    - name: Check that no host is left out
      when: vitrail_ca_step is defined
      run_once: true
      ansible.builtin.assert:
        quiet: true
        that:
          - vitrail_hosts is subset(ansible_play_hosts)
          - vitrail_ca_step | string in ['1', '2', '3', 'all']
        fail_msg: >-
          vitrail_ca_step must be 1, 2, 3 or all, and every host must take part: one that misses a step is locked out.

    - name: Renew the certificates that expire soon
      when: vitrail_ca_step is not defined
      run_once: true
      delegate_to: localhost
      become: false
      ansible.builtin.command:
        argv: "{{ vitrail_pki_command + ['rotate', '--expire-within', vitrail_renew_within_days] }}"
      register: renewed
      changed_when: renewed.stdout | from_json | length > 0

    # Before a step of the CA, this finishes the step before, which may have been interrupted.
    - name: Spread the files
      ansible.builtin.include_role:
        name: common
        tasks_from: spread_certificates

    - name: Replace the CA
      when: vitrail_ca_step is defined
      ansible.builtin.include_role:
        name: common
        tasks_from: replace_ca
      loop: "{{ [1, 2, 3] if vitrail_ca_step | default('') == 'all' else [vitrail_ca_step | default(0) | int] }}"
      loop_control:
        loop_var: ca_step
