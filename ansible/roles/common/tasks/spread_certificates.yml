# Copies the present certificates and CAs to this host, and waits until its programs use them.
- name: Look at the host
  when: vitrail_is_coordinator or vitrail_is_agent
  ansible.builtin.import_tasks: survey.yml

- name: Copy the coordinator's certificate
  when: vitrail_is_coordinator
  ansible.builtin.include_tasks: copy_certificate.yml
  vars:
    certificate_role: coordinator
    certificate_name: "{{ vitrail_member_id }}"

- name: Copy the agent's certificate
  when: vitrail_is_agent
  ansible.builtin.include_tasks: copy_certificate.yml
  vars:
    certificate_role: agent
    certificate_name: "{{ vitrail_alias | default(inventory_hostname) }}"

- name: Copy the CA for Prometheus
  when: inventory_hostname in groups['monitoring'] | default([])
  ansible.builtin.copy:
    src: "{{ vitrail_pki }}/issued/operator-admin/ca.pem"
    dest: "{{ vitrail_monitoring_directory }}/"
    mode: "0644"

- name: Wait until the programs have read the files, which they check every two seconds
  ansible.builtin.wait_for:
    timeout: 5

- name: Check that the programs use the files
  ansible.builtin.uri:
    url: "https://{{ vitrail_address }}:{{ vitrail_agent_http_port if item == 'agent' else vitrail_coordinator_http_port }}/metrics"
    ca_path: "/etc/vitrail/tls/{{ item }}/ca.pem"
    return_content: true
  loop: "{{ (['coordinator'] if vitrail_is_coordinator else []) + (['agent'] if vitrail_is_agent else []) }}"
  when: not ansible_check_mode
  register: metrics
  failed_when: "'_certificate_reload_failed 0' not in metrics.content | default('')"
