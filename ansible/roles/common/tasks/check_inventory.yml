# Refuses a wrong inventory before anything is changed, and names the variable.
- name: Check the version of Ansible
  run_once: true
  ansible.builtin.assert:
    quiet: true
    that: ansible_version.full is version('2.17', '>=')
    fail_msg: >-
      The playbooks need ansible-core 2.17 or newer, and this is {{ ansible_version.full }}. Install it with pipx.

- name: Check the groups
  run_once: true
  ansible.builtin.assert:
    quiet: true
    that:
      - groups['coordinators'] | default([]) | length in [1, 3, 5]
      - groups['agents'] | default([]) | length > 0
    fail_msg: >-
      The inventory needs a group 'coordinators' of one, three or five hosts and a group 'agents' of at least one;
      it has {{ groups['coordinators'] | default([]) | length }} and {{ groups['agents'] | default([]) | length }}.

- name: Check what must be unique
  run_once: true
  vars:
    addresses: "{{ vitrail_addresses.values() | list }}"
    aliases: "{{ vitrail_aliases }}"
    numbers: "{{ vitrail_member_ids }}"
    mistakes:
      - - "{{ numbers | select('gt', 0) | unique | length != groups['coordinators'] | length }}"
        - Every host of 'coordinators' needs a unique vitrail_member_id, an integer of at least 1; the inventory has {{ numbers }}.
      - - "{{ aliases | select('match', '[a-z][a-z0-9_]*-[1-9][0-9]*$') | unique | length != aliases | length }}"
        - vitrail_alias is a cell and a number, as in zone1-100, and no two hosts may have the same; the inventory has {{ aliases }}.
      - - "{{ addresses | unique | length != addresses | length }}"
        - No two hosts may have the same vitrail_address or ansible_host; the inventory has {{ addresses }}.
    found: "{{ mistakes | selectattr(0) | map('last') | list }}"
  ansible.builtin.assert:
    quiet: true
    that: found | length == 0
    fail_msg: "{{ found | join(' ') }}"

- name: Check this host's settings
  vars:
    ports: >-
      {{ ([vitrail_coordinator_port, vitrail_coordinator_http_port] if vitrail_is_coordinator else [])
         + ([vitrail_agent_http_port, vitrail_router_listen.split(':') | last] if vitrail_is_agent else [])
         + ([vitrail_mysqld_port] if vitrail_is_tablet else []) }}
    mistakes:
      - - "{{ vitrail_address not in ansible_facts['all_ipv4_addresses'] }}"
        - vitrail_address must be an IPv4 address of the host itself ({{ ansible_facts['all_ipv4_addresses'] | join(', ') }}), not '{{ vitrail_address }}'.
      - - "{{ ansible_facts['service_mgr'] != 'systemd' }}"
        - The init system must be systemd, not {{ ansible_facts['service_mgr'] }}.
      - - "{{ vitrail_kind not in ['replica', 'rdonly'] }}"
        - vitrail_kind must be replica or rdonly, not '{{ vitrail_kind }}'.
      - - "{{ vitrail_replica_set | string is not match('[A-Za-z0-9_-]+$') }}"
        - vitrail_replica_set may have letters, digits, _ and -, unlike '{{ vitrail_replica_set }}'.
      - - "{{ ports | map('int') | select('gt', 0) | select('lt', 65536) | unique | length != ports | length }}"
        - >-
          vitrail_coordinator_port, vitrail_coordinator_http_port, vitrail_agent_http_port, vitrail_mysqld_port and vitrail_router_listen
          must have different ports, not {{ ports | join(', ') }}.
      - - "{{ vitrail_mysqld_data_dir is not abs }}"
        - vitrail_mysqld_data_dir must be an absolute path, not '{{ vitrail_mysqld_data_dir }}'.
      - - "{{ vitrail_buffer_pool_size | string is not match('[0-9]+[KMGTkmgt]?$') }}"
        - vitrail_buffer_pool_size must be a size such as 8G, not '{{ vitrail_buffer_pool_size }}'.
      - - "{{ vitrail_log_format not in ['text', 'json'] }}"
        - vitrail_log_format must be text or json, not '{{ vitrail_log_format }}'.
      - - "{{ vitrail_router_settings is not mapping }}"
        - vitrail_router_settings must be a mapping; put it into group_vars/agents.yml.
      - - "{{ vitrail_server_tls not in ['auto', 'verify', 'encrypt'] }}"
        - vitrail_server_tls must be verify, encrypt or auto, not '{{ vitrail_server_tls }}'.
      - - "{{ vitrail_tls_required | string | lower not in ['auto', 'true', 'false'] }}"
        - vitrail_tls_required must be true, false or auto, not '{{ vitrail_tls_required }}'.
      - - "{{ vitrail_certificate_days | int < 1 }}"
        - vitrail_certificate_days must be a positive number, not '{{ vitrail_certificate_days }}'.
      - - "{{ vitrail_backup_store != '' and vitrail_backup_store is not match('/|file://|s3://') }}"
        - vitrail_backup_store must be an absolute path or begin with s3://.
    found: "{{ mistakes | selectattr(0) | map('last') | list }}"
  ansible.builtin.assert:
    quiet: true
    that: found | length == 0
    fail_msg: "{{ found | join(' ') }}"
