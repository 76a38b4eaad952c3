# Lists Vitrail's files, accounts and services on this host, as lines of vitrail_survey.stdout_lines. Tasks that have nothing to
# do are skipped by that list, because each module that runs costs the host a start of Python.
- name: List the files, accounts and services # noqa: risky-shell-pipe
  # It has the checksums of secrets.
  no_log: true
  ansible.builtin.shell:
    cmd: |
      set -- /etc/vitrail /etc/systemd/system/vt-*.service.d /var/cache/vitrail
      find "$@" -printf '%p %u:%g %#m\n'
      find /var/lib/vitrail -maxdepth 0 -printf '%p %u:%g %#m\n'
      find "$@" -type f -exec sha256sum {} +
      getent passwd vitrail vitrail-coordinator | while IFS=: read -r name _ uid _ _ home shell; do
        echo "account $name $home $shell"
        echo "uid $name $uid"
      done
      for unit in vt-coordinator vt-mysqld vt-agent; do
        echo "service $unit $(systemctl is-enabled $unit) $(systemctl is-active $unit)"
      done
      {{ vitrail_bin_dir }}/vtctl --version || /usr/local/bin/vtctl --version || true
  register: vitrail_survey
  changed_when: false
  check_mode: false
