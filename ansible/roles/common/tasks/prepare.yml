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
      sed -n 's/.* # \(vitrail_[a-z_]*\)$/has \1/p' /etc/vitrail/agent.toml 2>/dev/null
      ! grep -qs 'for vitrail_server_tls' /etc/vitrail/my.cnf || echo "has the certificate in my.cnf"
      if grep -qs '^.tablet.$' /etc/vitrail/agent.toml; then
        grep -qs '^ssl.cert' /etc/vitrail/my.cnf && [ /var/lib/vitrail/agent/mysqld.pid -nt /etc/vitrail/my.cnf ] || echo "mysqld may lack the certificate"
      fi
      stat --format='coordinator runs as %U' "/proc/$(systemctl show --property=MainPID --value vt-coordinator)/" 2>/dev/null || true
  register: vitrail_paths
  changed_when: false
  check_mode: false

# A run with --limit sees only some hosts. It takes a cluster for new only if no other agent has got a certificate.
- name: Note what the cluster has
  run_once: true
  vars:
    found: "{{ ansible_play_hosts | map('extract', hostvars, ['vitrail_paths', 'stdout_lines']) | flatten | unique | list }}"
    sees_all: "{{ groups['agents'] is subset(ansible_play_hosts) }}"
    names: "{{ groups['agents'] | difference(ansible_play_hosts) + vitrail_aliases }}"
    issued: "{{ names | map('regex_replace', '^', vitrail_pki ~ '/issued/agent-') | select('exists') | list }}"
    is_new: "{{ '/etc/vitrail/agent.toml' not in found and (sees_all or issued | length == 0) }}"
  ansible.builtin.set_fact:
    vitrail_found: "{{ found }}"
    vitrail_is_new: "{{ is_new }}"
    vitrail_may_verify: "{{ is_new or sees_all and 'mysqld may lack the certificate' not in found }}"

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
