# Installs this host's packages, and takes over a host whose programs were copied. Neither step restarts a service.
- name: Create the folder for the packages
  ansible.builtin.import_tasks: folders.yml
  vars:
    what: the folder for the packages
    folders:
      /var/cache/vitrail: { mode: "0755" }

- name: Copy the packages
  ansible.builtin.import_tasks: files.yml
  vars:
    what: the packages
    files: "{{ vitrail_package_files }}"

# Checksums are compared too: two builds of one commit have the same version, but may differ. apt may be busy, or broken
# off, from a run that was killed.
- name: Install the packages
  ansible.builtin.shell:
    cmd: |
      set -e
      for file in {{ vitrail_package_files | join(' ') }}; do
        package=$(basename "$file" .deb)
        wanted=$(echo "installed $(dpkg-deb --field "$file" Version)"; dpkg-deb --info "$file" md5sums)
        present=$(dpkg-query --show --showformat='${db:Status-Status} ${Version}\n' "$package" 2>/dev/null &&
          dpkg-query --control-show "$package" md5sums 2>/dev/null) || true
        [ "$present" = "$wanted" ] || set -- "$@" "$file"
      done
      [ $# = 0 ] || [ -z "$(ls /var/lib/dpkg/updates)" ] || dpkg --configure --pending || true
      [ $# = 0 ] || apt-get install --yes --reinstall --allow-downgrades --no-remove --no-install-recommends \
        -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confold "$@"
  environment:
    DEBIAN_FRONTEND: noninteractive
    NEEDRESTART_SUSPEND: "1"
  register: packages_installed
  changed_when: packages_installed.stdout != ''

# Copied units and programs would hide those of the packages. Each step leaves a host that can reboot, and the programs go last,
# so that the next run finishes an interrupted one. Running processes keep their deleted program files.
- name: Remove units and programs that hide those of the packages
  ansible.builtin.shell:
    cmd: |
      set -e
      cd /etc/systemd/system
      for unit in vt-coordinator vt-agent vt-mysqld; do
        packaged=/usr/lib/systemd/system/$unit.service
        link=multi-user.target.wants/$unit.service
        if [ -f "$packaged" ] && [ -f $unit.service ] && ! [ -L $unit.service ]; then
          [ ! -L $link ] || ln -sfn "$packaged" $link
          rm -v $unit.service
        fi
      done
      for program in vtctl vt-coordinator vt-agent; do
        # A unit that is left belongs to a role that this host no longer has in the inventory, and needs its program.
        if [ -e /usr/local/bin/$program ] && ! [ -f $program.service ]; then
          systemctl daemon-reload
          rm -v /usr/local/bin/$program
        fi
      done
      for unit in {{ 'vt-coordinator' if vitrail_is_coordinator else '' }} {{ 'vt-agent vt-mysqld' if vitrail_is_agent else '' }}; do
        path=$(systemctl show --property=FragmentPath --value $unit)
        if ! [ "$path" -ef /usr/lib/systemd/system/$unit.service ]; then
          echo "systemd reads $unit from '$path', not from the package. Remove that file and run 'systemctl daemon-reload'." >&2
          exit 1
        fi
      done
  register: copies_removed
  changed_when: copies_removed.stdout != ''
