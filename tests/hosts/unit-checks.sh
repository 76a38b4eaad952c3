# shellcheck shell=bash
# unit-checks.sh - the part `units` of `run`: what makes site.yml safe to run, and what the systemd units promise, also without
# the data volume and without memory.
# shellcheck disable=SC2154,SC2034 # `run` sets and reads the variables that are not set or read here

# Debian 12 and 13 in turn.
mixed_hosts() {
  local number suites=(trixie bookworm)
  "$here/down"
  for number in $(seq "$1"); do VT_LAB_SUITE=${suites[number % 2]} "$here/up" "$number" 8>&- 3>&-; done
}

# Each is an edit of the inventory, and the words that its refusal must have.
wrong_inventories=(
  '/^h3 /d' "group 'coordinators'"
  's/member_id=2/member_id=1/' vitrail_member_id
  's/ vitrail_member_id=2//' vitrail_member_id
  's/zone1-102/zone1-101/' vitrail_alias
  's/zone1-102/db_two/' vitrail_alias
  's/zone1-102/& vitrail_address=192.0.2.1/' vitrail_address
  's/zone1-102/& vitrail_kind=master/' vitrail_kind
  's/zone1-102/& vitrail_replica_set=a.b/' vitrail_replica_set
  's/zone1-102/& vitrail_mysqld_port=15306/' vitrail_mysqld_port
  's/zone1-102/& vitrail_mysqld_data_dir=data/' vitrail_mysqld_data_dir
  's/zone1-102/& vitrail_buffer_pool_size=half/' vitrail_buffer_pool_size
  's/zone1-102/& vitrail_log_format=xml/' vitrail_log_format
  's/zone1-102/& vitrail_router_settings=fast/' vitrail_router_settings
  's/zone1-102/& vitrail_backup_store=backups/' vitrail_backup_store
  's|^vitrail_packages=.*|&/missing|' vitrail_packages
)

traces_of_vitrail() { for host in "${hosts[@]}"; do on_host "$host" "find /etc /var/lib /var/cache /opt -maxdepth 1 -name 'vitrail*'"; done; }

check_before_the_first_run() {
  local index
  for ((index = 0; index < ${#wrong_inventories[@]}; index += 2)); do
    write_inventory
    sed -i "${wrong_inventories[index]}" "$dir/inventory/hosts"
    refuses "fatal.*${wrong_inventories[index + 1]}" site
  done
  write_inventory
  succeeds site --check --diff
  same "neither has changed a host" "" "$(traces_of_vitrail)"
}

shown() { on_host "$1" systemctl show --value --property="$3" "$2"; }
is_other_pid() { [[ $(main_pid "$1" "$2") != @(0|"$3") ]] && echo yes; }
status_lines() { for unit in vt-mysqld vt-agent vt-coordinator; do shown "$1" "$unit" StatusText; done | grep -cE 'mysqld is running$|(primary of|replica in) main, epoch|member .: (leader|follows)'; }
oom_scores() { on_host "$1" "for pid in $(mysqld_of "$1") $(main_pid "$1" vt-mysqld) $(main_pid "$1" vt-agent) $(main_pid "$1" vt-coordinator); do cat /proc/\$pid/oom_score_adj; done" | paste -sd' '; }
exposure_above_2() { on_host "$1" systemd-analyze security --no-pager | awk '/^vt-/ && $2 > 2.0'; }

check_units() {
  local host=$1 mysqld pid began
  mysqld=$(mysqld_of "$host")
  expect "$host: each unit has its status line" 3 status_lines "$host"
  same "$host: systemd-analyze verify says nothing" "" "$(on_host "$host" systemd-analyze verify --man=no vt-mysqld.service vt-agent.service vt-coordinator.service 2>&1)"
  same "$host: no unit's exposure is above 2.0" "" "$(exposure_above_2 "$host")"
  same "$host: the coordinator has its own account" vitrail-coordinator "$(coordinator_account "$host")"
  same "$host: mysqld's account reads neither its key nor its data" 2 \
    "$(on_host "$host" 'runuser -u vitrail -- ls /etc/vitrail/tls/coordinator /var/lib/vitrail-coordinator 2>&1' | grep -c denied)"

  pid=$(main_pid "$host" vt-mysqld)
  on_host "$host" kill -KILL "$pid"
  expect "$host: a killed guard is replaced" yes is_other_pid "$host" vt-mysqld "$pid"
  pid=$(main_pid "$host" vt-agent) began=$SECONDS
  on_host "$host" kill -STOP "$pid"
  expect "$host: the watchdog replaces an agent that hangs" yes is_other_pid "$host" vt-agent "$pid"
  echo "     after $((SECONDS - began)) s"
  expect "$host: its router serves again" 3 sql "$host" "select count(*) from lab.visit"
  same "$host: mysqld has kept its pid" "$mysqld" "$(mysqld_of "$host")"
}

restarts_by_systemd() { for host in "${hosts[@]}"; do on_host "$host" journalctl --unit='vt-*' --no-pager | grep -c 'Watchdog timeout' || true; done | paste -sd' '; }

# site.yml skips what is as it should be, so it must notice each kind of difference.
check_drift() {
  local files='/etc/vitrail/{agent.toml,credentials.toml,my.cnf,tls/agent,tls/agent/ca.pem}' before
  described() { on_host "$1" "stat -c '%n %U:%G %a' $files; cat /etc/vitrail/my.cnf; systemctl is-enabled vt-mysqld; getent passwd vitrail"; }
  before=$(described "$1")
  on_host "$1" "chmod 644 /etc/vitrail/credentials.toml; echo '# by hand' >>/etc/vitrail/my.cnf; chgrp root /etc/vitrail/tls/agent
    chown nobody /etc/vitrail/agent.toml; rm /etc/vitrail/tls/agent/ca.pem; systemctl --quiet disable vt-mysqld; usermod --shell /bin/sh vitrail"
  succeeds site --limit "$1" --diff
  same "$1: site.yml undoes changes that were made by hand" "$before" "$(described "$1")"
  same "its diff shows the setting, and no password" "1 0" \
    "$(grep -c '^-# by hand' "$book_log") $(grep -cFf "$dir/inventory/secrets/admin" "$book_log")"
}

# A container cannot mount a disk, so a bind mount stands in for it.
add_volume() {
  on_host "$1" "mkdir -p /srv/disk /data && echo '/srv/disk /data none bind,nofail' >>/etc/fstab && systemctl daemon-reload && mount /data"
  edit_inventory "s|^$1 vitrail_alias.*|& vitrail_mysqld_data_dir=/data/mysql|"
}

check_missing_volume() {
  local host=$1 alias=zone1-10${1#h} uuid
  uuid=$(on_host "$host" cat /srv/disk/mysql/auto.cnf)
  same "$host: mysqld starts after its volume" 1 "$(shown "$host" vt-mysqld After | grep -cw data.mount)"
  same "$host: a restore may write beside the data directory" vitrail "$(on_host "$host" stat -c %U /data)"
  on_host "$host" "sed -i 's|^/srv/disk|#&|' /etc/fstab"
  reboot_host "$host"
  expect "$host: a finding names the directory" 1 doctor_says "data is missing in /data/mysql"
  expect "$host: its router serves" 3 sql "$host" "select count(*) from lab.visit"
  refuses "Mount its volume" site --limit "$host"
  same "$host: mysqld stays down, and no new data are made" "" "$(mysqld_of "$host"; on_host "$host" ls -A /data)"
  on_host "$host" "sed -i 's|^#/srv/disk|/srv/disk|' /etc/fstab && systemctl daemon-reload && mount /data"
  expect "$host: with the volume, it acknowledges writes again" yes acknowledges "$alias"
  same "$host: it has its old data" "$uuid" "$(on_host "$host" cat /data/mysql/auto.cnf)"
}

# From its console, because the kernel would first kill each new login.
killed_by_kernel() { sed -n 's/.*Killed process [0-9]* (\([^)]*\)).*/\1/p' "$dir/hosts/$1/console" | grep -E '^(vt-|mysqld)' | sort -u; }
vitrail_pids() { on_host "$1" systemctl show --property=MainPID --value vt-mysqld vt-agent vt-coordinator; }

# HOST runs Debian 12, whose systemd brings the library that loads the network driver.
# The kernel may not kill the eater, so it has to choose among the others, as when mysqld itself has grown too large.
check_memory() {
  local host=$1 before patience_s=300
  "$here/emulate" "$host" 3072 8>&- 3>&-
  expect "$host: it boots with a kernel of its own" 1 on_host "$host" 'grep -c nvme /proc/cmdline'
  expect "$host: it acknowledges writes" yes acknowledges "zone1-10${host#h}"
  same "$host: the kernel would kill mysqld first" "-500 -900 -900 -900" "$(oom_scores "$host")"
  before=$(vitrail_pids "$host")
  on_lan ssh -F "$dir/ssh_config" "$(address_of "$host")" 'cat >/root/eat_memory.py' <"$here/eat_memory.py"
  on_host "$host" systemd-run --quiet --unit=eater --property=OOMScoreAdjust=-1000 python3 /root/eat_memory.py mysqld 15999
  expect "$host: a finding says that memory is short" 1 doctor_says memory-short
  on_lan bash -c "echo >/dev/udp/$(address_of "$host")/15999"
  expect "$host: the kernel kills mysqld, and no program of Vitrail" mysqld killed_by_kernel "$host"
  expect "$host: the eater has ended" inactive shown "$host" eater ActiveState
  expect "$host: mysqld is restarted" 1 on_host "$host" pgrep -c -u vitrail -x mysqld
  expect "$host: its tablet acknowledges writes again" yes acknowledges "zone1-10${host#h}"
  same "$host: the kernel has killed no program of Vitrail since" mysqld "$(killed_by_kernel "$host")"
  same "$host: guard, agent and coordinator have kept their pids" "$before" "$(vitrail_pids "$host")"
}

part_units() {
  local host task
  mixed_hosts "${#hosts[@]}"
  check_before_the_first_run
  add_volume h3
  step "runs that are killed"
  # In rising order, so that each run is killed in work that no run has done before.
  for task in $(shuf --input-range=0-56 --head-count="${VT_KILLS:-20}" | sort -n); do killed "Create the certificate authority" "$task" site; done
  succeeds site
  write_client_configuration
  check_rollout
  check_sql
  changes_nothing site
  changes_nothing site --check --diff
  step units
  for host in h1 h2; do check_units "$host"; done
  same "the watchdog has fired only for those agents" "1 1 0" "$(restarts_by_systemd)"
  check_drift h1
  step "a boot without the data volume"
  check_missing_volume h3
  step "a host runs out of memory"
  check_memory h1
  [ "$failed" = 0 ] || tell
}
