# The certificate of one program on this host: made on the controller by `vtctl pki`, and copied when it is new.
# Takes certificate_role and certificate_name. main.yml has listed the certificates.
- name: "Remove a certificate with another address for the {{ certificate_role }}"
  vars:
    own: >-
      {{ certificates.stdout | from_json | selectattr('role', 'equalto', certificate_role)
         | selectattr('name', 'equalto', certificate_name | string) | first | default({'hosts': [vitrail_address]}) }}
  when: vitrail_address not in own.hosts
  delegate_to: localhost
  become: false
  ansible.builtin.file:
    path: "{{ vitrail_pki }}/issued/{{ certificate_role }}-{{ certificate_name }}"
    state: absent

- name: "Issue the certificate of the {{ certificate_role }}"
  vars:
    issued: "{{ vitrail_pki }}/issued/{{ certificate_role }}-{{ certificate_name }}/certificate.pem"
  when: issued is not exists
  delegate_to: localhost
  become: false
  # The PKI directory allows one command at a time.
  throttle: 1
  ansible.builtin.command:
    argv: "{{ vitrail_pki_command + ['issue', certificate_role, certificate_name, '--host', vitrail_address, '--days', vitrail_certificate_days] }}"
    creates: "{{ issued }}"

- name: Copy the certificate
  ansible.builtin.import_tasks: copy_certificate.yml
