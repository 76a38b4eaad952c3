# Whether a running unit started before its program, unit file or configuration was written, by this run or an interrupted one.
# Takes unit, files (its configuration) and fact, which it sets to true or false. It compares ctimes, to the second.
- name: "Look for files that are newer than {{ unit }}"
  ansible.builtin.shell:
    cmd: |
      began=$(TZ=UTC systemctl show --property=ExecMainStartTimestamp --value {{ unit }}) || exit
      systemctl is-active --quiet {{ unit }} || exit 0
      drop_ins=$(for name in backup-store account data-dir; do ls /etc/systemd/system/{{ unit }}.service.d/$name.conf 2>/dev/null; done)
      program={{ vitrail_bin_dir }}/{{ unit }}
      running=$(readlink "/proc/$(systemctl show --property=MainPID --value {{ unit }})/exe")
      [ -z "$running" ] || [ "$running" = "$(realpath "$program")" ] || echo "$running"
      find "$program" {{ vitrail_unit_dir }}/{{ unit }}.service {{ files | map('quote') | join(' ') }} $drop_ins \
        -newerct "@$(($(date --date="$began" +%s) + 1))"
  register: newer
  changed_when: false
  check_mode: false

- name: "Note whether a restart is due for {{ unit }}"
  ansible.builtin.set_fact:
    "{{ fact }}": "{{ newer.stdout != '' }}"
