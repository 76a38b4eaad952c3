# Files for a Prometheus and a Grafana that exist on this host. It neither installs nor reloads them; see docs/monitoring.md.
- name: Create the folder
  ansible.builtin.file:
    path: "{{ vitrail_monitoring_directory }}"
    state: directory
    mode: "0755"

- name: Copy the CA, the alerts and the dashboards
  when: not ansible_check_mode or vitrail_pki is exists
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ vitrail_monitoring_directory }}/"
    mode: "0644"
    directory_mode: "0755"
  loop:
    - "{{ vitrail_pki }}/issued/operator-admin/ca.pem"
    - "{{ playbook_dir }}/../docs/alerts.yml"
    - "{{ playbook_dir }}/../docs/dashboards"

- name: Write the scrape configuration
  ansible.builtin.template:
    src: scrape.yml.j2
    dest: "{{ vitrail_monitoring_directory }}/scrape.yml"
    mode: "0644"
