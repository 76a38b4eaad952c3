# shellcheck shell=bash
# pool-checks.sh - the part `pools` of `run`: agents are replaced under applications that keep their connections.
# shellcheck disable=SC2154,SC2034 # `run` sets and reads the variables that are not set or read here

agents_on() { on_host "$1" "pgrep -fc '^/usr/bin/vt-agent run' || true"; }

part_pools() {
  local host pid first second routers=(h4) addresses=()
  "$scripts/need" objcopy=binutils /usr/lib/python3/dist-packages/sqlalchemy=python3-sqlalchemy \
    /usr/lib/python3/dist-packages/pymysql=python3-pymysql
  new_hosts 4
  write_inventory
  succeeds site
  write_client_configuration
  expect "a keyspace is created" lab create_keyspace
  expect "it has a table" "" sql h4 "create table lab.pooled (id bigint auto_increment primary key)"
  expect "all is well" "all is well" headline
  for host in "${hosts[@]}" "${routers[@]}"; do addresses+=("$(address_of "$host")"); done
  nsenter --net="/run/netns/$lan" -- /usr/bin/python3 "$here/pooled_clients.py" "$dir/inventory/secrets/user_app" "${addresses[@]}" \
    >"$dir/pools.log" 8>&- 3>&- &
  pid=$! pooled_clients=$!
  expect "the pools are connected" connected cat "$dir/pools.log"

  step "upgrade.yml"
  first=$(main_pid h4 vt-agent)
  life_upgrades_vitrail
  second=$(main_pid h4 vt-agent)
  step "a second reload, and a switchover"
  on_host h4 systemctl reload vt-agent
  same "h4: its agent was replaced twice" 3 "$(printf '%s\n' "$first" "$second" "$(main_pid h4 vt-agent)" | sort -u | wc -l)"
  same "h4: the first agent keeps its clients" vt-agent "$(on_host h4 cat "/proc/$first/comm")"
  vtctl replica-set switchover main
  kill "$pid"
  wait "$pid" || true
  sed 's/^/     /' "$dir/pools.log"
  same "the clients have seen no error, and no write is lost" "0 errors, $(sql h4 'select count(*) from lab.pooled') writes" "$(tail -n 1 "$dir/pools.log")"
  for host in "${hosts[@]}" "${routers[@]}"; do expect "$host: the old agent ends with its last client" 1 agents_on "$host"; done

  step "a stop after a reload lets a transaction end"
  sql h4 "begin; insert into lab.pooled values (-1); do sleep(4); commit" >"$dir/stopped.log" 2>&1 8>&- 3>&- &
  pid=$!
  sleep 2
  on_host h4 systemctl stop vt-agent
  wait "$pid" || true
  same "h4: the client has committed" 1 "$(cat "$dir/stopped.log" && sql h1 'select count(*) from lab.pooled where id = -1')"
  same "h4: systemd took each agent for its child" 0 "$(on_host h4 "journalctl --output=cat | grep -c 'not our child' || true")"
  on_host h4 systemctl start vt-agent

  step "systemd supervises the new agent"
  pid=$(main_pid h1 vt-agent)
  sleep 25
  same "h1: the agent satisfies its watchdog" "$pid 0" "$(main_pid h1 vt-agent) $(on_host h1 systemctl show --property=NRestarts --value vt-agent)"
  on_host h1 kill -KILL "$pid"
  expect "h1: it is started again after a crash" 1 on_host h1 systemctl show --property=NRestarts --value vt-agent
  expect "all is well" "all is well" headline
  [ "$failed" = 0 ] || tell
}
