backup_key_on_host: "/etc/vitrail/{{ vitrail_backup_key | basename }}"
