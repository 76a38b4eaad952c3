# What a host needs to use the backup store: the key, the credentials, and the right of its units to write there.
- name: Create the folder of the backup key
  when: vitrail_backup_key is not exists
  delegate_to: localhost
  become: false
  throttle: 1
  ansible.builtin.command:
    argv: [mkdir, -p, -m, "0700", "{{ vitrail_backup_key | dirname }}"]
    creates: "{{ vitrail_backup_key | dirname }}"

- name: Generate the backup key
  when: not (vitrail_restoring | bool) and vitrail_backup_key is not exists
  delegate_to: localhost
  become: false
  throttle: 1
  ansible.builtin.command:
    argv: ["{{ vitrail_controller_vtctl }}", backup, key, new, "{{ vitrail_backup_key }}"]
    creates: "{{ vitrail_backup_key }}"

- name: Copy the backup key
  when:
    - not ansible_check_mode or vitrail_backup_key is exists
    - backup_key_on_host not in vitrail_survey.stdout_lines | map('split') | map('last')
  no_log: true
  ansible.builtin.copy:
    src: "{{ vitrail_backup_key }}"
    dest: "{{ backup_key_on_host }}"
    owner: vitrail
    group: vitrail
    mode: "0600"
    # The host may have the last copy of the store's key. A new key gets a new name.
    force: false

# Apart from the copy, which leaves a key alone that is there already.
- name: Let the coordinator read the backup key
  when: vitrail_is_coordinator and not ansible_check_mode
  ansible.builtin.file:
    path: "{{ backup_key_on_host }}"
    group: "{{ vitrail_coordinator_user }}"
    mode: "{{ '0600' if vitrail_coordinator_user == 'vitrail' else '0640' }}"

- name: Write the store's credentials
  when: vitrail_backup_store.startswith('s3://')
  no_log: true
  ansible.builtin.import_role:
    name: common
    tasks_from: files
  vars:
    what: the store's credentials
    files:
      /etc/vitrail/store.credentials:
        content: |
          aws_access_key_id = {{ vitrail_backup_access_key_id }}
          aws_secret_access_key = {{ vitrail_backup_secret_access_key }}
        owner: vitrail
        group: "{{ vitrail_coordinator_user if vitrail_is_coordinator else 'vitrail' }}"
        mode: "{{ '0640' if vitrail_is_coordinator and vitrail_coordinator_user != 'vitrail' else '0600' }}"

- name: Warn if the hosts may not be able to read each other's backups
  vars:
    numbers: "{{ ansible_play_hosts | map('extract', hostvars) | map(attribute='vitrail_uid_here', default=vitrail_uid) | map('int') | unique | list }}"
  when: not vitrail_backup_store.startswith('s3://') and numbers | length > 1
  ansible.builtin.debug:
    msg: >-
      WARNING: the user vitrail has the uid {{ vitrail_uid_here }} here, and the hosts have {{ numbers }}. On NFS they cannot
      read each other's backups. Give it the same uid everywhere (usermod, chown, and vitrail_uid for new hosts), or export the
      folder with all_squash.

- name: Let the units write the store's folder
  when: not vitrail_backup_store.startswith('s3://')
  vars:
    units: "{{ (['vt-coordinator'] if vitrail_is_coordinator else []) + (['vt-agent'] if vitrail_is_tablet else []) }}"
    drop_in_folders: "{{ units | map('regex_replace', '^(.+)$', '/etc/systemd/system/\\1.service.d') | list }}"
    store_folder: "{{ vitrail_backup_store | regex_replace('^file://', '') }}"
  block:
    - name: Create the units' drop-in folders
      ansible.builtin.import_role:
        name: common
        tasks_from: folders
      vars:
        what: the drop-in folders for the store
        folders: "{{ dict(drop_in_folders | product([{'mode': '0755'}])) }}"

    - name: Leave the store's folder writable
      ansible.builtin.import_role:
        name: common
        tasks_from: files
      vars:
        what: the drop-ins for the store's folder
        drop_in:
          # systemd opens each path of ReadWritePaths= at every start, so a dead NFS server would keep routers and coordinators down.
          # ProtectSystem=full does not touch the folder. It keeps /usr, /boot, /efi and /etc read-only, so only a folder there is named.
          content: |
            [Service]
            ProtectSystem=full
            {% if store_folder is match('/(usr|boot|efi|etc)/') %}
            ReadWritePaths="-{{ store_folder }}"
            {% endif %}
          mode: "0644"
        files: "{{ dict(drop_in_folders | map('regex_replace', '$', '/backup-store.conf') | product([drop_in])) }}"
