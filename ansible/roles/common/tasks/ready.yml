# Waits up to a minute until a program answers that it is ready: a coordinator knows a leader, an agent's mysqld answers.
# Takes program, which is coordinator or agent.
- name: "Wait for the readiness of the {{ program }}"
  ansible.builtin.uri:
    url: "https://{{ vitrail_address }}:{{ vitrail_agent_http_port if program == 'agent' else vitrail_coordinator_http_port }}/readyz"
    ca_path: "/etc/vitrail/tls/{{ program }}/ca.pem"
  register: ready
  until: ready is succeeded
  retries: 60
  delay: 1
  when: not ansible_check_mode
