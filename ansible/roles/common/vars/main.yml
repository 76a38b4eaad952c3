# What follows from the inventory. These are not settings.
vitrail_is_coordinator: "{{ inventory_hostname in groups['coordinators'] | default([]) }}"
vitrail_is_agent: "{{ inventory_hostname in groups['agents'] | default([]) }}"
vitrail_is_tablet: "{{ vitrail_is_agent and vitrail_alias is defined }}"
vitrail_hosts: "{{ (groups['coordinators'] | default([]) + groups['agents'] | default([])) | unique | sort }}"
# The address of every host, by its name in the inventory.
vitrail_addresses: >-
  {{ dict(vitrail_hosts | zip(vitrail_hosts))
     | combine(vitrail_host_variables | selectattr('ansible_host', 'defined') | items2dict('inventory_hostname', 'ansible_host'))
     | combine(vitrail_host_variables | selectattr('vitrail_address', 'defined') | items2dict('inventory_hostname', 'vitrail_address')) }}
vitrail_host_variables: "{{ vitrail_hosts | map('extract', hostvars) | list }}"
vitrail_aliases: "{{ groups['agents'] | map('extract', hostvars) | selectattr('vitrail_alias', 'defined') | map(attribute='vitrail_alias') | list }}"
vitrail_member_ids: >-
  {{ groups['coordinators'] | map('extract', hostvars) | selectattr('vitrail_member_id', 'defined') | map(attribute='vitrail_member_id') | map('int') | list }}

vitrail_passwords:
  admin: "{{ vitrail_admin_password }}"
  replication: "{{ vitrail_replication_password }}"
  app: "{{ vitrail_app_password }}"
vitrail_password_names: "{{ ['admin', 'replication', 'app'] if vitrail_is_tablet else ['app'] }}"

# `prepare.yml` sets vitrail_found, vitrail_is_new and vitrail_may_verify. Verification begins only when every mysqld passes it.
vitrail_names_certificate: "{{ vitrail_my_cnf is search('ssl[-_](cert|key|ca)') }}"
vitrail_verifies: >-
  {{ vitrail_server_tls == 'verify' and (vitrail_may_verify or 'has vitrail_server_tls' in vitrail_found)
     or vitrail_server_tls == 'auto' and (vitrail_is_new and not vitrail_names_certificate or 'has vitrail_server_tls' in vitrail_found) }}
# A new host shows it in any case: a run with --limit cannot tell whether the others verify.
vitrail_shows_certificate: >-
  {{ not vitrail_names_certificate and (vitrail_server_tls == 'verify' or 'has vitrail_server_tls' in vitrail_found
     or 'has the certificate in my.cnf' in vitrail_paths.stdout_lines or '/etc/vitrail/agent.toml' not in vitrail_paths.stdout_lines) }}
# The applications of a restored cluster are not new.
vitrail_requires_tls: >-
  {{ (vitrail_is_new and not vitrail_restoring | bool or 'has vitrail_tls_required' in vitrail_found)
     if vitrail_tls_required == 'auto' else vitrail_tls_required | bool }}

vitrail_controller_vtctl: "{{ inventory_dir ~ '/.vitrail' if vitrail_packages else vitrail_binaries }}/vtctl"
vitrail_bin_dir: "{{ '/usr/bin' if vitrail_packages else '/usr/local/bin' }}"
vitrail_unit_dir: "{{ '/usr/lib/systemd/system' if vitrail_packages else '/etc/systemd/system' }}"
vitrail_pki_command: ["{{ vitrail_controller_vtctl }}", --output=json, pki, --pki-dir, "{{ vitrail_pki }}"]
# `prepare.yml` sets vitrail_coordinators.
vitrail_vtctl:
  - "{{ vitrail_controller_vtctl }}"
  - "--coordinators={{ vitrail_coordinators }}"
  - "--tls-dir={{ vitrail_pki }}/issued/operator-admin"
  - --output=json
