# Copies the certificate of one program to this host. Programs read their files again when they change, so nothing restarts.
# Takes certificate_role, certificate_name.
- name: "Create the folder for the certificate of the {{ certificate_role }}"
  ansible.builtin.file:
    path: "/etc/vitrail/tls/{{ certificate_role }}"
    state: directory
    owner: root
    group: "{{ vitrail_coordinator_user if certificate_role == 'coordinator' else 'vitrail' }}"
    mode: "0750"

- name: "Copy the certificate of the {{ certificate_role }}"
  diff: false
  ansible.builtin.copy:
    src: "{{ vitrail_pki }}/issued/{{ certificate_role }}-{{ certificate_name }}/{{ item.file }}"
    dest: "/etc/vitrail/tls/{{ certificate_role }}/{{ item.file }}"
    owner: "{{ vitrail_coordinator_user if certificate_role == 'coordinator' else 'vitrail' }}"
    group: "{{ vitrail_coordinator_user if certificate_role == 'coordinator' else 'vitrail' }}"
    mode: "{{ item.mode }}"
  loop:
    - { file: ca.pem, mode: "0644" }
    - { file: key.pem, mode: "0600" }
    - { file: certificate.pem, mode: "0644" }
  loop_control:
    label: "{{ item.file }}"
