# With vitrail_packages: checks the packages on the controller, and unpacks vtctl for the controller's own use.
- name: Check the packages on the controller, and unpack vtctl there
  run_once: true
  delegate_to: localhost
  become: false
  ansible.builtin.shell:
    cmd: |
      set -e
      fail() {
        echo "vitrail_packages is '$PACKAGES', but $1. Run 'make packages', or name the directory with its results." >&2
        exit 1
      }
      cd "$PACKAGES" 2>/dev/null && [ -f SHA256SUMS ] || fail "there is no SHA256SUMS in it"
      sha256sum --check --quiet SHA256SUMS >&2 || fail "its files do not match SHA256SUMS"
      pwd
      for name in 'agent_.*deb' 'coordinator_.*deb' 'ctl_.*deb' '.*tar.gz'; do
        [ "$(grep -c "  vitrail-$name$" SHA256SUMS)" = 1 ] || fail "its SHA256SUMS does not list exactly one vitrail-$name"
        grep "  vitrail-$name$" SHA256SUMS
      done
      if ! [ -x "$CACHE/vtctl" ] || ! cmp -s SHA256SUMS "$CACHE/SHA256SUMS"; then
        archive=$(grep -o 'vitrail-.*tar.gz$' SHA256SUMS)
        mkdir -p "$CACHE"
        rm -f "$CACHE/SHA256SUMS"
        tar -xzf "$archive" -C "$CACHE" --strip-components=1 "${archive%.tar.gz}/vtctl"
        cp SHA256SUMS "$CACHE/"
      fi
  environment:
    PACKAGES: "{{ vitrail_packages | expanduser }}"
    CACHE: "{{ inventory_dir }}/.vitrail"
  register: packages_found
  changed_when: false
  check_mode: false

- name: Check that the host can install Debian packages
  ansible.builtin.assert:
    quiet: true
    that: ansible_facts['pkg_mgr'] == 'apt'
    fail_msg: >-
      vitrail_packages needs hosts with apt, and this one has {{ ansible_facts['pkg_mgr'] }}. Set vitrail_binaries instead.

# Under names without the version, so that old versions do not pile up on the hosts.
- name: Note this host's packages
  vars:
    directory: "{{ packages_found.stdout_lines[0] }}"
    found: "{{ packages_found.stdout_lines[1:] | map('split') | list }}"
    all_packages:
      /var/cache/vitrail/vitrail-agent.deb: { src: "{{ directory }}/{{ found[0][1] }}", sha256: "{{ found[0][0] }}", mode: "0644" }
      /var/cache/vitrail/vitrail-coordinator.deb: { src: "{{ directory }}/{{ found[1][1] }}", sha256: "{{ found[1][0] }}", mode: "0644" }
      /var/cache/vitrail/vitrail-ctl.deb: { src: "{{ directory }}/{{ found[2][1] }}", sha256: "{{ found[2][0] }}", mode: "0644" }
    wanted: "{{ (['agent'] if vitrail_is_agent else []) + (['coordinator'] if vitrail_is_coordinator else []) + ['ctl'] }}"
  ansible.builtin.set_fact:
    vitrail_package_files: "{{ all_packages | dict2items | selectattr('key', 'search', wanted | join('|')) | items2dict }}"
