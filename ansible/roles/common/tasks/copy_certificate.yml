# Copies the certificate of one program to this host. Programs read their files again when they change, so nothing restarts.
# Takes certificate_role, certificate_name.
- name: Copy the certificate
  vars:
    tls_account: "{{ vitrail_coordinator_user if certificate_role == 'coordinator' else 'vitrail' }}"
    tls_issued: "{{ vitrail_pki }}/issued/{{ certificate_role }}-{{ certificate_name }}"
    tls_folder: "/etc/vitrail/tls/{{ certificate_role }}"
  block:
    - name: Create the folder
      ansible.builtin.import_tasks: folders.yml
      vars:
        what: "the folder for the certificate of the {{ certificate_role }}"
        folders: "{{ {tls_folder: {'group': tls_account, 'mode': '0750'}} }}"

    - name: Write the files
      diff: false
      ansible.builtin.import_tasks: files.yml
      vars:
        what: "the certificate of the {{ certificate_role }}"
        pems: "{{ query('ansible.builtin.file', tls_issued ~ '/ca.pem', tls_issued ~ '/key.pem', tls_issued ~ '/certificate.pem', rstrip=false) }}"
        files: >-
          {{ {tls_folder ~ '/ca.pem': {'content': pems[0], 'owner': tls_account, 'group': tls_account, 'mode': '0644'},
              tls_folder ~ '/key.pem': {'content': pems[1], 'owner': tls_account, 'group': tls_account, 'mode': '0600'},
              tls_folder ~ '/certificate.pem': {'content': pems[2], 'owner': tls_account, 'group': tls_account, 'mode': '0644'}} }}
