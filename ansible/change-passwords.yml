# Changes the passwords of the internal MySQL accounts. Nothing restarts, and no connection of an application is closed.
# If a host does not have exactly the inventory's passwords, it only finishes that change. Otherwise it generates new ones first.
# Leave out a host that is down with --limit, and run the playbook again when it is back. See docs/reference/secrets.md.
- name: Check the inventory
  ansible.builtin.import_playbook: prepare.yml

- name: Choose the passwords, and make the servers accept them
  hosts: agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Load the settings
      ansible.builtin.import_role:
        name: common
        tasks_from: settings

    - name: Check the hosts that are left out
      run_once: true
      block:
        - name: Look whether they are down
          delegate_to: localhost
          become: false
          ansible.builtin.wait_for:
            host: "{{ vitrail_addresses[item] }}"
            port: "{{ hostvars[item].vitrail_agent_http_port | default(vitrail_agent_http_port) }}"
            state: stopped
            connect_timeout: 2
            timeout: 3
          loop: "{{ groups['agents'] | difference(ansible_play_hosts_all) }}"
          register: left_out
          failed_when: false
          check_mode: false

        - name: Check that no running agent is left out
          vars:
            running: "{{ left_out.results | selectattr('msg', 'defined') | map(attribute='item') | list }}"
          ansible.builtin.assert:
            quiet: true
            that: running | length == 0
            fail_msg: "The agent of {{ running | join(', ') }} is running, and would be locked out. Leave out only hosts that are down."

    - name: Ask the agent for its metrics
      no_log: true
      ansible.builtin.uri:
        url: "https://{{ vitrail_address }}:{{ vitrail_agent_http_port }}/metrics"
        ca_path: /etc/vitrail/tls/agent/ca.pem
        return_content: true
      register: agent_metrics
      failed_when: false
      check_mode: false

    - name: Read the host's passwords
      ansible.builtin.import_role:
        name: agent
        tasks_from: read_passwords

    - name: Check that the agent can change its passwords
      ansible.builtin.assert:
        quiet: true
        that:
          - "'vt_agent_passwords_pending' in agent_metrics.content | default('')"
          - vitrail_present_passwords | map('first') | list == vitrail_password_names
        fail_msg: >-
          The agent does not answer, is of an earlier release, or has a credentials file that no playbook wrote. Run site.yml or
          upgrade.yml first. Leave out a host that is down with --limit.

    - name: Note the passwords of all hosts
      run_once: true
      no_log: true
      ansible.builtin.set_fact:
        passwords_before: "{{ vitrail_passwords.values() | map('string') | list }}"
        passwords_on_hosts: "{{ ansible_play_hosts | map('extract', hostvars, 'vitrail_present_passwords') | sum(start=[]) }}"

    # One command, so that an interrupted run leaves no password out. The next lookups generate the files again.
    - name: Discard the generated passwords, unless a change is unfinished
      run_once: true
      delegate_to: localhost
      become: false
      vars:
        generated: >-
          {{ vitrail_passwords | map('regex_replace', '^', vitrail_secrets ~ '/') | select('exists') | list }}
      when:
        - passwords_on_hosts | map(attribute=1) | difference(passwords_before) | length == 0
        - passwords_on_hosts | map(attribute=2) | select | list | length == 0
        - generated | length > 0
      ansible.builtin.command:
        argv: "{{ ['rm', '--'] + generated }}"
        removes: "{{ generated | first }}"

    - name: Note the new passwords
      run_once: true
      no_log: true
      ansible.builtin.set_fact:
        passwords_wanted: "{{ vitrail_passwords.values() | map('string') | list }}"

    - name: Check that the servers can take the new passwords
      run_once: true
      vars:
        dropped: "{{ passwords_on_hosts | rejectattr(1, 'in', passwords_wanted) | map(attribute=2) | difference(passwords_wanted) }}"
      ansible.builtin.assert:
        quiet: true
        that:
          - passwords_wanted[1] | length <= 32
          - passwords_on_hosts | map(attribute=1) | intersect(dropped) | length == 0
        fail_msg: >-
          vitrail_replication_password has more than 32 characters, or a change to other passwords is unfinished: finish it with
          the values that the inventory had then.

    # Once most tablets use the new passwords, the others have missed the change. They may need those to copy their data.
    - name: Make the servers accept the new passwords too
      vars:
        tablets: "{{ ansible_play_hosts | map('extract', hostvars, 'vitrail_present_passwords') | selectattr(2, 'defined') | list }}"
        ahead: "{{ tablets | map('map', attribute=1) | map('list') | select('eq', passwords_wanted) | list }}"
        password_step: accept
      when: ahead | length * 2 <= tablets | length
      ansible.builtin.import_role:
        name: agent
        tasks_from: password_step

# Each replica connects to its primary again, so they take turns.
- name: Use the new passwords
  hosts: agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Load the settings
      ansible.builtin.import_role:
        name: common
        tasks_from: settings

    - name: Make the host use the new passwords
      vars:
        password_step: use
      ansible.builtin.import_role:
        name: agent
        tasks_from: password_step

- name: Forget the old passwords
  hosts: agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Load the settings
      ansible.builtin.import_role:
        name: common
        tasks_from: settings

    - name: Wait for logins that are under way, and for the agents' tasks, which read the file every second
      ansible.builtin.wait_for:
        timeout: 5

    - name: Make the servers forget the old passwords
      vars:
        password_step: forget
      ansible.builtin.import_role:
        name: agent
        tasks_from: password_step
