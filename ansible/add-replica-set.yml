# Sets up the hosts of the replica set `-e vitrail_set=NAME`, and ends when it has a primary and its replicas have caught up.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Check the new replica set
  hosts: coordinators:agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Load the settings
      ansible.builtin.import_role:
        name: common
        tasks_from: settings

    - name: Check that it has hosts
      run_once: true
      vars:
        tablets: "{{ groups['agents'] | map('extract', hostvars) | selectattr('vitrail_alias', 'defined') | list }}"
        count: "{{ tablets | map(attribute='vitrail_replica_set', default='main') | select('eq', vitrail_set | default('')) | list | length }}"
      ansible.builtin.assert:
        quiet: true
        that: vitrail_set is defined and count | int >= 2
        fail_msg: >-
          Name the new replica set with `-e vitrail_set=NAME`, and give three hosts an alias and vitrail_replica_set=NAME in the
          inventory. It has {{ count }}.

- name: Set up its hosts
  ansible.builtin.import_playbook: add-host.yml

- name: Say what comes next
  hosts: coordinators[0]
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Name the next step
      run_once: true
      ansible.builtin.debug:
        msg: >-
          {{ vitrail_set }} is ready. `vtctl shard list KEYSPACE --advise` says which shards to move to it; see docs/sharding/grow.md.
