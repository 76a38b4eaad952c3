# What every playbook begins with: checks the inventory, and finds vtctl on the controller. It changes no host.
- name: Check the inventory
  ansible.builtin.import_tasks: check_inventory.yml

- name: Find the packages
  ansible.builtin.include_tasks: find_packages.yml
  when: vitrail_packages | length > 0

- name: Find the programs
  ansible.builtin.include_tasks: find_programs.yml
  when: vitrail_packages | length == 0

- name: Note the coordinators' addresses
  run_once: true
  ansible.builtin.set_fact:
    vitrail_coordinators: >-
      {{ groups['coordinators'] | map('extract', vitrail_addresses) | map('regex_replace', '$', ':' ~ vitrail_coordinator_port) | join(',') }}

- name: Look at what the host has
  ansible.builtin.shell:
    cmd: |
      for path in /etc/vitrail/agent.toml /etc/vitrail/coordinator.toml /etc/vitrail/maintenance /var/lib/vitrail/coordinator {{ vitrail_bin_dir }}/vtctl \
        /usr/sbin/mysqld {{ vitrail_mysql_prefix | quote }}/.unpacked; do
        [ ! -e "$path" ] || echo "$path"
      done
      grep -s '^prefix = ' /etc/vitrail/agent.toml
      stat --format='coordinator runs as %U' "/proc/$(systemctl show --property=MainPID --value vt-coordinator)/" 2>/dev/null || true
  register: vitrail_paths
  changed_when: false
  check_mode: false

# A coordinator keeps the account and directory of its data. In a directory as backup store, it and the agents change each
# other's files, so they need one account. A coordinator that runs keeps its account until its turn to restart.
- name: Note what the host has
  vars:
    has_old_directory: "{{ '/var/lib/vitrail/coordinator' in vitrail_paths.stdout_lines }}"
    shares_files: "{{ vitrail_backup_store != '' and not vitrail_backup_store.startswith('s3://') }}"
    due_account: >-
      {{ 'vitrail' if has_old_directory or shares_files or not vitrail_coordinator_has_own_account | bool else 'vitrail-coordinator' }}
    running_accounts: "{{ vitrail_paths.stdout_lines | select('match', 'coordinator runs as vitrail') | map('split') | map('last') | list }}"
    needed: >-
      {{ [vitrail_bin_dir ~ '/vtctl'] + (['/etc/vitrail/agent.toml'] if vitrail_is_agent else [])
         + (['/etc/vitrail/coordinator.toml'] if vitrail_is_coordinator else []) }}
  ansible.builtin.set_fact:
    vitrail_is_set_up: "{{ needed is subset(vitrail_paths.stdout_lines) }}"
    vitrail_is_in_maintenance: "{{ '/etc/vitrail/maintenance' in vitrail_paths.stdout_lines }}"
    vitrail_coordinator_dir: "{{ '/var/lib/vitrail/coordinator' if has_old_directory else '/var/lib/vitrail-coordinator' }}"
    vitrail_coordinator_user: "{{ running_accounts | first | default(due_account) }}"
    vitrail_coordinator_next_user: "{{ due_account }}"
