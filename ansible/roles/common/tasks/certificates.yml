# The certificate of one program on this host: made on the controller by `vtctl pki`, copied when it is new. Programs read
# their files again when they change, so nothing restarts. Takes certificate_role, certificate_name.
- name: List the certificates
  delegate_to: localhost
  become: false
  throttle: 1
  ansible.builtin.command:
    argv: ["{{ vitrail_controller_vtctl }}", pki, --pki-dir, "{{ vitrail_pki }}", show, -o, json]
  register: certificates
  changed_when: false
  check_mode: false

- name: "Remove the certificate of the {{ certificate_role }} if it names another address"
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
  delegate_to: localhost
  become: false
  # The PKI directory allows one command at a time.
  throttle: 1
  ansible.builtin.command:
    argv:
      - "{{ vitrail_controller_vtctl }}"
      - pki
      - --pki-dir
      - "{{ vitrail_pki }}"
      - issue
      - "{{ certificate_role }}"
      - "{{ certificate_name }}"
      - --host
      - "{{ vitrail_address }}"
      - --days
      - "{{ vitrail_certificate_days }}"
    creates: "{{ vitrail_pki }}/issued/{{ certificate_role }}-{{ certificate_name }}/certificate.pem"

- name: "Create the folder for the certificate of the {{ certificate_role }}"
  ansible.builtin.file:
    path: "/etc/vitrail/tls/{{ certificate_role }}"
    state: directory
    owner: root
    group: vitrail
    mode: "0750"

- name: "Copy the certificate of the {{ certificate_role }}"
  diff: false
  ansible.builtin.copy:
    src: "{{ vitrail_pki }}/issued/{{ certificate_role }}-{{ certificate_name }}/{{ item.file }}"
    dest: "/etc/vitrail/tls/{{ certificate_role }}/{{ item.file }}"
    owner: vitrail
    group: vitrail
    mode: "{{ item.mode }}"
  loop:
    - { file: ca.pem, mode: "0644" }
    - { file: key.pem, mode: "0600" }
    - { file: certificate.pem, mode: "0644" }
  loop_control:
    label: "{{ item.file }}"
