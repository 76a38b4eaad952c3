mysql_needs_unpacking: "{{ vitrail_mysql_home != '/usr' and vitrail_mysql_prefix ~ '/.unpacked' not in vitrail_paths.stdout_lines }}"
