# Sets the running cluster's backup store and schedule, from the controller. Both commands are idempotent.
- name: Set up backups
  vars:
    tablets: "{{ groups['agents'] | map('extract', hostvars) | selectattr('vitrail_alias', 'defined') | list }}"
    sets: "{{ tablets | map(attribute='vitrail_replica_set', default='main') | unique | list }}"
  delegate_to: localhost
  become: false
  block:
    - name: Wait until the coordinators know every replica set
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['topology', 'export'] }}"
      register: topology
      until: topology.rc == 0 and sets | difference((topology.stdout | from_yaml).replica_sets | list) | length == 0
      retries: 60
      delay: 2
      changed_when: false

    - name: Add the store
      vars:
        key_file: "/etc/vitrail/{{ vitrail_backup_key | basename }}"
      ansible.builtin.command:
        argv: >-
          {{ vitrail_vtctl + ['store', 'add', vitrail_backup_store_name, vitrail_backup_store, '--key-file', key_file]
             + (['--credentials-file', '/etc/vitrail/store.credentials'] if vitrail_backup_store.startswith('s3://') else []) }}
      environment:
        VT_KEY_CONFIRM: "{{ lookup('ansible.builtin.file', vitrail_backup_key)[-8:] }}"
      changed_when: >-
        (topology.stdout | from_yaml).stores | default([]) | selectattr('name', 'eq', vitrail_backup_store_name)
        | selectattr('key_file', 'eq', key_file) | list | length == 0

    - name: Set the schedule
      vars:
        after: "{{ (schedule.stdout | from_json) | map('combine', {'archiver': none}) | list }}"
        before: "{{ (topology.stdout | from_yaml).backup_policies | default([]) | map('combine', {'archiver': none}) | list }}"
      ansible.builtin.command:
        argv: "{{ vitrail_vtctl + ['backup', 'schedule', '--store', vitrail_backup_store_name] + vitrail_backup_schedule.split() }}"
      register: schedule
      changed_when: schedule.rc == 0 and after != before
