# shellcheck shell=bash
# takeover-checks.sh - the part `takeover` of `run`: a cluster that the last release has set up goes on with this checkout,
# while clients write through two routers. The inventory stays the same, except for where the programs come from.
# shellcheck disable=SC2154 # `run` sets the variables that are not set here

last_release=2126925a

agent_pids() { for host in "$@"; do main_pid "$host" vt-agent; done; }
# How many connections of that router's client have written something.
connections_of() { cut -d- -f2 "$dir/load/$1.acknowledged" | sort -u | wc -l; }
runs_file() { on_host "$1" "md5sum </proc/$(main_pid "$1" "$2")/exe"; }

set_up_last_release() {
  local host
  mkdir "$dir/programs" "$dir/earlier"
  # A coordinator with this directory shares the agent's account.
  for host in "${hosts[@]}"; do on_host "$host" mkdir -p /var/lib/vitrail/coordinator; done
  tar -xzf "$packages"/vitrail-*.tar.gz -C "$dir/programs" --strip-components=1
  git -C "$repository" archive "$last_release" ansible systemd | tar -x -C "$dir/earlier"
  write_inventory "vitrail_binaries=$("$scripts/build-released" "$last_release")"
  playbook=$dir/earlier/ansible/site.yml play "$dir/earlier.log" >/dev/null || { tail -n 30 "$dir/earlier.log"; die "the earlier playbook failed"; }
  write_client_configuration
  check_sql
  [ "$(primary_host)" = h1 ] || vtctl replica-set switchover main --to zone1-101
}

check_upgrade_with_a_replica_down() {
  local before
  before=$(agent_pids "${hosts[@]}")
  on_host h3 'mv /var/lib/vitrail/mysql /var/lib/vitrail/aside && pkill -KILL -u vitrail -x mysqld'
  refuses "zone1-103 is down" upgrade -e vitrail_gate_seconds=6
  same "it has restarted no agent of that replica set" "$before" "$(agent_pids "${hosts[@]}")"
  same "the coordinators are upgraded" "$(md5sum <"$dir/programs/vt-coordinator")" "$(for host in "${hosts[@]}"; do runs_file "$host" vt-coordinator; done | sort -u)"
  on_host h3 mv /var/lib/vitrail/aside /var/lib/vitrail/mysql
  expect "the replica is back" yes acknowledges zone1-103
  vtctl replica-set switchover main --to zone1-102
  expect_writes "with old agents and new coordinators, after a switchover"
}

check_upgrade() {
  local host
  local -A before
  for host in "${writers[@]}"; do before[$host]=$(connections_of "$host"); done
  killed "Restart the agent" $((RANDOM % 4)) upgrade
  succeeds upgrade
  expect_writes "after the upgrade"
  for host in "${writers[@]}"; do same "$host: its client has stayed connected" "${before[$host]}" "$(connections_of "$host")"; done
  same "the agents are upgraded" "$(md5sum <"$dir/programs/vt-agent")" "$(for host in "${hosts[@]}"; do runs_file "$host" vt-agent; done | sort -u)"
  same "vitrail_binaries still works" "/usr/local/bin/vt-coordinator /usr/local/bin/vt-agent" "$(programs_on h1)"
  playbook=$dir/earlier/ansible/site.yml play "$dir/earlier.log" --limit h3 >/dev/null || true
  same "the playbook and the units of $last_release work with these programs" 1 "$(grep -c '^h3 .*unreachable=0 *failed=0' "$dir/earlier.log")"
}

check_move_to_packages() {
  local host
  succeeds site -e "vitrail_packages=$packages"
  check_rollout
  for host in "${hosts[@]}"; do
    same "$host: its daemons run from the packages" "/usr/bin/vt-coordinator /usr/bin/vt-agent" "$(programs_on "$host")"
    same "$host: no copied program or unit, and no dead link, is left" "" \
      "$(on_host "$host" "find /usr/local/bin /etc/systemd/system -name 'vt*' '(' -type f -o -xtype l ')'")"
  done
  refuses "would hide them" site --limit h1
}

# As docs/start/security.md says.
check_move_to_own_account() {
  on_host "$1" 'systemctl stop vt-coordinator && mv /var/lib/vitrail/coordinator /var/lib/vitrail-coordinator'
  succeeds site -e "vitrail_packages=$packages" --limit "$1"
  same "$1: its coordinator has moved to its own account" vitrail-coordinator "$(coordinator_account "$1")"
  expect "all is well" "all is well" headline
}

part_takeover() {
  local before
  mixed_hosts "${#hosts[@]}"
  step "the playbook and the programs of $last_release"
  set_up_last_release
  start_load h1 h2
  step upgrade.yml
  edit_inventory "s|^vitrail_binaries=.*|vitrail_binaries=$dir/programs|"
  previews upgrade
  check_upgrade_with_a_replica_down
  before=$(server_pids)
  check_upgrade
  step "the move to packages"
  check_move_to_packages
  check_move_to_own_account h3
  same "mysqld and its guard have kept their pids" "$before" "$(server_pids)"
  stop_load
  check_reboot
  [ "$failed" = 0 ] || tell
}
