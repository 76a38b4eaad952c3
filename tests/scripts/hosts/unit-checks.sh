# shellcheck shell=bash
# unit-checks.sh - the part `units` of hosts-test: what makes site.yml safe to run, and what the systemd units promise.
# shellcheck disable=SC2154 # hosts-test sets the variables that are not set here

# book NAME [ARGUMENT...]: runs that playbook, with its output in $dir/book.log, and prints its exit code.
book() {
  local status=0 began=$SECONDS
  playbook=$repository/ansible/$1.yml play "$dir/book.log" "${@:2}" >/dev/null || status=$?
  cat "$dir/book.log" >>"$dir/books.log"
  echo "     $*: exit code $status after $((SECONDS - began)) s" >&3
  echo "$status"
}
book_said() { grep -q -- "$1" "$dir/book.log" && echo yes; }
changed_in_book() { changes "$dir/book.log" | tr ' ' '\n' | awk '{ sum += $1 } END { print sum }'; }

# succeeds NAME [ARGUMENT...]: the later checks depend on it, so a failure ends the test.
succeeds() {
  local status
  status=$(book "$@")
  same "$* succeeds" 0 "$status"
  [ "$status" = 0 ] || { tail -n 30 "$dir/book.log"; die "$1.yml has failed"; }
}

changes_nothing() {
  succeeds "$@"
  same "$* changes nothing" 0 "$(changed_in_book)"
}

# refuses WORDS NAME [ARGUMENT...]
refuses() { same "${*:2} is refused with '$1'" "2 yes" "$(book "${@:2}") $(book_said "$1")"; }

# killed TASKS NAME [ARGUMENT...]: kills the playbook while it runs the task of that number, if it gets so far. Ansible's
# workers leave their process group, so all run in a cgroup. What it has started on the hosts goes on.
killed() {
  local pid group=$cgroup2/$lab/controller
  : >"$dir/killed.log"
  mkdir -p "$group"
  (
    echo "$BASHPID" >"$group/cgroup.procs"
    playbook=$repository/ansible/$2.yml play "$dir/killed.log" "${@:3}"
  ) >/dev/null 8>&- 3>&- &
  pid=$!
  while kill -0 "$pid" 2>/dev/null && [ "$(grep -c '^TASK' "$dir/killed.log")" -lt "$1" ]; do sleep 0.1; done
  sleep "0.$((RANDOM % 10))"
  { echo 1 >"$group/cgroup.kill" && wait "$pid"; } 2>/dev/null || true
  echo "     $2.yml was killed after $(grep '^TASK' "$dir/killed.log" | tail -n 1 | tr -d '*')"
}

# Debian 12 and 13 in turn.
mixed_hosts() {
  local number suites=(trixie bookworm)
  "$scripts/hosts/down"
  for number in $(seq "$1"); do VT_LAB_SUITE=${suites[number % 2]} "$scripts/hosts/up" "$number" 8>&- 3>&-; done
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
  same "$host: the coordinator has its own account" vitrail-coordinator "$(on_host "$host" stat -c %U "/proc/$(main_pid "$host" vt-coordinator)")"
  same "$host: mysqld's account reads neither its key nor its data" 2 \
    "$(on_host "$host" 'runuser -u vitrail -- ls /etc/vitrail/tls/coordinator /var/lib/vitrail-coordinator 2>&1' | grep -c denied)"
  # A container may lack the right to lower a score.
  case $(oom_scores "$host") in
    *' -900') same "$host: the kernel would kill mysqld first" "-500 -900 -900 -900" "$(oom_scores "$host")" ;;
    *) echo "     $host: not checked, because this machine does not allow OOMScoreAdjust: $(oom_scores "$host")" ;;
  esac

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

part_units() {
  local host
  mixed_hosts "${#hosts[@]}"
  check_before_the_first_run
  step "runs that are killed"
  for _ in $(seq "${VT_KILLS:-20}"); do killed $((RANDOM % 55 + 8)) site; done
  succeeds site
  write_client_configuration
  check_rollout
  check_sql
  changes_nothing site
  changes_nothing site --check --diff
  step units
  for host in h1 h2; do check_units "$host"; done
  same "the watchdog has fired only for those agents" "1 1 0" "$(restarts_by_systemd)"
  [ "$failed" = 0 ] || tell
}
