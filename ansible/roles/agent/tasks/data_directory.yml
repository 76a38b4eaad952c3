# Prepares a data directory outside /var/lib/vitrail, lets the units write it, and makes them start after its volume.
# It prints the mount unit, and then the directories that vitrail is to get. Those are only on a mounted volume: a mount point
# without its volume must not become a place for data.
- name: Look at the data directory
  ansible.builtin.shell:
    cmd: |
      set -e
      is_empty_volume() { mountpoint --quiet "$1" && [ -z "$(ls -A --ignore=lost+found "$1")" ]; }
      is_writable() { runuser -u vitrail -- test -w "$1"; }
      parent=$(dirname "$DIRECTORY")
      if is_empty_volume "$DIRECTORY"; then
        set -- "$DIRECTORY"
      elif is_empty_volume "$parent"; then
        set -- "$parent"
      elif is_writable "$DIRECTORY" || is_writable "$parent"; then
        set --
      elif [ "$parent" != / ] && mountpoint --quiet "$parent" && ! [ -e "$DIRECTORY" ]; then
        set -- "$DIRECTORY"
      else
        echo "vitrail_mysqld_data_dir is $DIRECTORY, which vitrail cannot write. Mount its volume, or give the directory to vitrail." >&2
        exit 1
      fi
      [ -d "$DIRECTORY" ] && existing=$DIRECTORY || existing=$parent
      systemd-escape --path --suffix=mount "$(findmnt --noheadings --first-only --output=TARGET --target "$existing")"
      for directory; do echo "$directory"; done
  environment:
    DIRECTORY: "{{ vitrail_mysqld_data_dir }}"
  register: agent_data_dir
  changed_when: false
  check_mode: false

- name: Give the data directory, or its empty volume, to mysqld's account
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: vitrail
    group: vitrail
    mode: "0750"
  loop: "{{ agent_data_dir.stdout_lines[1:] }}"

- name: Create the units' drop-in folders
  ansible.builtin.import_role:
    name: common
    tasks_from: folders
  vars:
    what: the drop-in folders of vt-mysqld and vt-agent
    folders:
      /etc/systemd/system/vt-mysqld.service.d: { mode: "0755" }
      /etc/systemd/system/vt-agent.service.d: { mode: "0755" }

- name: Let the units write mysqld's data directory, and wait for its volume
  ansible.builtin.import_role:
    name: common
    tasks_from: files
  vars:
    what: the drop-ins for the data directory
    drop_in:
      # Not RequiresMountsFor=, which would stop mysqld together with the mount unit. With the minus, the units also start
      # without the volume, so that the router serves and the agent reports the missing data.
      content: |
        [Unit]
        After={{ agent_data_dir.stdout_lines[0] }}
        [Service]
        ReadWritePaths=-{{ vitrail_mysqld_data_dir | dirname }}
      mode: "0644"
    files:
      /etc/systemd/system/vt-mysqld.service.d/data-dir.conf: "{{ drop_in }}"
      /etc/systemd/system/vt-agent.service.d/data-dir.conf: "{{ drop_in }}"
