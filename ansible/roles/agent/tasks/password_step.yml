# Takes this host through one step of a change of passwords. Takes password_step: accept, use or forget.
- name: "Write the passwords for the step {{ password_step }}"
  no_log: true
  ansible.builtin.template:
    src: credentials.toml.j2
    dest: /etc/vitrail/credentials.toml
    owner: vitrail
    group: vitrail
    mode: "0600"

- name: Wait for the agent
  when: not ansible_check_mode
  block:
    - name: Wait until the agent and its mysqld have the passwords
      # A failure would print all metrics.
      no_log: true
      ansible.builtin.uri:
        url: "https://{{ vitrail_address }}:{{ vitrail_agent_http_port }}/metrics"
        ca_path: /etc/vitrail/tls/agent/ca.pem
        return_content: true
      register: agent_metrics
      until: "'vt_agent_passwords_pending 0' in agent_metrics.content | default('')"
      retries: "{{ vitrail_gate_seconds | int }}"
      delay: 1
  rescue:
    - name: Say why the change stops
      ansible.builtin.fail:
        msg: >-
          This host has not taken over its passwords within vitrail_gate_seconds. Its mysqld may be down, or busy with a clone or
          a restore: see `vtctl doctor` and `journalctl -u vt-agent`. Then run this playbook again.
