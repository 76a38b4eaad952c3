# The variables that an inventory may set, for all roles. inventory.example explains the common ones.
vitrail_cluster: production
# A directory on the controller with the results of `make packages`. If it is empty, the programs in vitrail_binaries are copied.
vitrail_packages: ""
vitrail_binaries: "{{ playbook_dir }}/../target/release"
vitrail_address: "{{ ansible_host | default(inventory_hostname) }}"
# The number of the user and group vitrail, where the playbook creates them. NFS needs the same on every host.
vitrail_uid: 15306
# A new coordinator runs as vitrail-coordinator, unless this is false or the backup store is a directory.
vitrail_coordinator_has_own_account: true

# Kept on the controller, 0600, made at the first run.
vitrail_secrets: "{{ inventory_dir }}/secrets"
vitrail_admin_password: "{{ lookup('ansible.builtin.password', vitrail_secrets ~ '/admin', length=32, chars=['ascii_letters', 'digits']) }}"
vitrail_replication_password: "{{ lookup('ansible.builtin.password', vitrail_secrets ~ '/replication', length=32, chars=['ascii_letters', 'digits']) }}"
vitrail_app_password: "{{ lookup('ansible.builtin.password', vitrail_secrets ~ '/app', length=32, chars=['ascii_letters', 'digits']) }}"
# The users who may log in to the routers.
vitrail_users:
  - name: app
    password: "{{ lookup('ansible.builtin.password', vitrail_secrets ~ '/user_app', length=32, chars=['ascii_letters', 'digits']) }}"

# The certificates of all programs, kept on the controller; made at the first run. See docs/operations/certificates.md.
vitrail_pki: "{{ inventory_dir }}/pki"
vitrail_certificate_days: 365
# verify or encrypt: whether hosts check the certificates of each other's mysqld. With auto, a new cluster does, and an
# existing one stays as it is.
vitrail_server_tls: auto
# true or false: whether routers refuse clients without TLS. auto is as above.
vitrail_tls_required: auto

vitrail_coordinator_port: 15100
vitrail_coordinator_http_port: 15101
vitrail_agent_http_port: 15201
vitrail_mysqld_port: 15206
# The routers' port, on every address of the host: applications connect here.
vitrail_router_listen: 0.0.0.0:15306
# More keys of [router] in agent.toml, as docs/reference/router-settings.md has them: {server_connections_max: 200, slow_statement_ms: 500}
vitrail_router_settings: {}
# [tracing] in agent.toml, for example {collector: '127.0.0.1:4317', one_of: 1000}
vitrail_tracing: {}

vitrail_log_format: text
vitrail_log_filter: info

vitrail_replica_set: main
vitrail_kind: replica
# For a volume of its own, mount that first and name a directory in it, as in /data/mysql (docs/start/hardware.md).
vitrail_mysqld_data_dir: /var/lib/vitrail/mysql
vitrail_buffer_pool_size: 128M
# Lines for mysqld's own configuration, for example "max_connections = 500".
vitrail_my_cnf: ""

# Backups (docs/operations/backups.md): a folder that every host has mounted, or s3://bucket/prefix?region=REGION. Empty: none.
vitrail_backup_store: ""
vitrail_backup_store_name: main
# Made on the controller at the first run. Without it no backup can be restored.
vitrail_backup_key: "{{ vitrail_secrets }}/backup.key"
# For S3. Hosts that are not coordinators need no right to delete.
vitrail_backup_access_key_id: ""
vitrail_backup_secret_access_key: ""
# Arguments of `vtctl backup schedule`.
vitrail_backup_schedule: --at 03:00 --keep 7d
# True prepares empty hosts for `vtctl restore cluster`: only the first coordinator starts.
vitrail_restoring: false

# For hosts whose distribution has no MySQL >= 8.0.26; see inventory.example.
vitrail_mysql_prefix: /opt/vitrail/mysql
vitrail_mysql_archive: ""
vitrail_mysql_package: ""

# How long a playbook waits until a host may stop, and until a tablet has copied its data or caught up.
vitrail_gate_seconds: 300
vitrail_catch_up_seconds: 21600
# backup-topology.yml and upgrade.yml write there, on the controller, and keep so many files.
vitrail_topology_backups: "{{ inventory_dir }}/topology-backups"
vitrail_topology_backups_kept: 14
# rotate-certificates.yml renews those that expire within so many days.
vitrail_renew_within_days: 30

# On the hosts of the group [monitoring], which have a Prometheus or a Grafana (docs/monitoring.md).
vitrail_monitoring_directory: /etc/prometheus/vitrail
# Added to every target, for example {team: databases}.
vitrail_alert_labels: {}
