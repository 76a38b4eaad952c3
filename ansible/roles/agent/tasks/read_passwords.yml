# Sets vitrail_present_passwords: for each password that this host needs and has, its name, its value and its second value.
- name: Read the credentials file
  no_log: true
  ansible.builtin.command: cat /etc/vitrail/credentials.toml
  register: agent_credentials
  changed_when: false
  failed_when: false
  check_mode: false

- name: Note the host's passwords
  no_log: true
  vars:
    section: '\[(\w+)\]\npassword = "(.+)"(?:\nsecond_password = "(.+)")?'
  ansible.builtin.set_fact:
    vitrail_present_passwords: >-
      {{ agent_credentials.stdout | regex_findall(section) | map('list') | selectattr(0, 'in', vitrail_password_names)
         | rejectattr(1, 'eq', 'unused') | list }}
