# Whether a unit runs that began before what it reads was written, be it by this run or by one that was broken off. Takes
# unit, files, and fact, which it sets to yes or no. When a file came to its place counts, to the second.
- name: "See whether {{ unit }} began before its files were written"
  ansible.builtin.shell:
    cmd: |
      began=$(TZ=UTC systemctl show --property=ExecMainStartTimestamp --value {{ unit }}) || exit
      systemctl is-active --quiet {{ unit }} || exit 0
      store=$(ls /etc/systemd/system/{{ unit }}.service.d/backup-store.conf 2>/dev/null)
      find {{ files | map('quote') | join(' ') }} $store -newerct "@$(($(date --date="$began" +%s) + 1))"
  register: newer
  changed_when: false
  check_mode: false

- name: "Note whether a restart of {{ unit }} is due"
  ansible.builtin.set_fact:
    "{{ fact }}": "{{ newer.stdout != '' }}"
