# Whether a running unit started before its program, unit file or configuration was written, by this run or an interrupted one.
# Takes unit, files (its configuration) and fact, which it sets to true or false. It compares ctimes, to the second.
- name: "Check whether {{ unit }} is older than its files"
  ansible.builtin.shell:
    cmd: |
      began=$(TZ=UTC systemctl show --property=ExecMainStartTimestamp --value {{ unit }}) || exit
      systemctl is-active --quiet {{ unit }} || exit 0
      store=$(ls /etc/systemd/system/{{ unit }}.service.d/backup-store.conf 2>/dev/null)
      program={{ vitrail_bin_dir }}/{{ unit }}
      running=$(readlink "/proc/$(systemctl show --property=MainPID --value {{ unit }})/exe")
      [ -z "$running" ] || [ "$running" = "$(realpath "$program")" ] || echo "$running"
      find "$program" {{ vitrail_unit_dir }}/{{ unit }}.service {{ files | map('quote') | join(' ') }} $store \
        -newerct "@$(($(date --date="$began" +%s) + 1))"
  register: newer
  changed_when: false
  check_mode: false

- name: "Note whether {{ unit }} needs a restart"
  ansible.builtin.set_fact:
    "{{ fact }}": "{{ newer.stdout != '' }}"
