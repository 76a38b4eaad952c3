# Sets vitrail_restart_mysqld: whether mysqld has started before its program, its guard or its settings were written.
- name: Look for files that are newer than mysqld
  ansible.builtin.shell:
    cmd: |
      started=/var/lib/vitrail/agent/mysqld.pid
      program=$(readlink "/proc/$(cat $started)/exe") || { echo "it is not running"; exit 0; }
      case $program in *' (deleted)') echo "$program" ;; esac
      find /etc/vitrail/agent.toml /etc/vitrail/my.cnf {{ vitrail_bin_dir }}/vt-agent {{ vitrail_unit_dir }}/vt-mysqld.service \
        $(ls /etc/systemd/system/vt-mysqld.service.d/*.conf 2>/dev/null) -cnewer $started
  register: newer_than_mysqld
  changed_when: false
  check_mode: false

- name: Note whether mysqld needs a restart
  ansible.builtin.set_fact:
    vitrail_restart_mysqld: "{{ newer_than_mysqld.stdout != '' }}"
