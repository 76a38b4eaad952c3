# shellcheck shell=bash
# life-checks.sh - the part `life` of `run`: the playbooks in the order of a cluster's life, as the manual describes them.
# A client writes through a router on an application's host all the time.
# shellcheck disable=SC2154,SC2034 # `run` sets and reads the variables that are not set or read here

old_mysql=8.4.2
fill_sample="USE kept;
  CREATE TABLE sample (id INT PRIMARY KEY, amount DECIMAL(20, 4), ratio DOUBLE, name VARCHAR(40), at DATETIME(6), day DATE, bytes BLOB, doc JSON);
  INSERT INTO sample WITH RECURSIVE d (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM d WHERE n < 499)
  SELECT id, id / 7, SQRT(id), CONCAT('é', id), '2026-01-01' + INTERVAL id MICROSECOND, '2026-01-01' - INTERVAL id DAY, UNHEX(SHA2(id, 256)), JSON_OBJECT('n', id)
  FROM (SELECT a.n * 500 + b.n AS id FROM d a, d b WHERE a.n < 400) ids"
sum_sample="SELECT COUNT(*), SUM(CRC32(CONCAT_WS(0x7c, id, amount, ratio, HEX(name), at, day, HEX(bytes), doc))) FROM kept.sample"

mysql_versions() { vtctl tablet list -o json | json '*sorted(t["role"] + ":" + str((t["report"] or {}).get("mysql_version"))[:1] for t in it)'; }
distinct_positions() { vtctl tablet list -o json | json 'len({tablet["report"]["gtid_executed"] for tablet in it})'; }
failovers() { vtctl events --limit 10000 -o json | grep -c '"failover\.' || true; }

# The links of a conda prefix name it by its path.
old_mysql_archive() {
  local prefix file=$cache/mysql-$old_mysql.tar.gz
  prefix=$("$scripts/install-mysql-release" "$old_mysql" | tail -n 1)
  [ -f "$file" ] || {
    tar -C "$prefix" --exclude=./include --exclude='*.a' --transform="s|^$prefix/||" -cf - . | gzip -1 >"$file.new"
    mv "$file.new" "$file"
  }
  echo "$file"
}

life_begins() {
  local routers=(h8)
  mixed_hosts 8
  write_inventory
  edit_inventory -e "s|^vitrail_mysql_prefix=.*|&-$old_mysql|" -e "s|^vitrail_mysql_archive=.*|vitrail_mysql_archive=$(old_mysql_archive)|" \
    -e 's/^\[all:vars\]/[monitoring]\nh8\n&\nvitrail_catch_up_seconds=300/'
  succeeds site
  write_client_configuration
  vtctl keyspace create lab --sharded --shards 4 --replica-set main
  vtctl vschema apply --keyspace lab - <<<'{"sharded": true, "vindexes": {"any": {"type": "xxhash"}}, "tables": {
    "written": {"column_vindexes": [{"column": "id", "name": "any"}]}, "visit": {"column_vindexes": [{"column": "host", "name": "any"}]}}}'
  vtctl schema apply --keyspace lab --sql 'CREATE TABLE written (id VARBINARY(40) PRIMARY KEY); CREATE TABLE visit (host VARBINARY(10) PRIMARY KEY)'
  vtctl keyspace create kept --replica-set main
  sql h8 "$fill_sample"
  expect "the replicas have the sample" 1 distinct_positions
  expect "all is well" "all is well" headline
}

life_loses_a_host() {
  [ "$(primary_host)" = h3 ] || vtctl replica-set switchover main --to zone1-103
  edit_inventory -e "s/^h3 .*member_id=3/h4 ansible_host=$(address_of h4) vitrail_member_id=4/" -e 's/^h3 .*/h4 vitrail_alias=zone1-104/'
  refuses "Switch it off first" replace-host -e "vitrail_old=$(address_of h3)"
  echo 1 >"$cgroup2/$lab/h3/cgroup.kill"
  expect_writes "after the loss of the primary's host"
  refuses "start or replace coordinator 3 first" upgrade --limit h1,h2 -e vitrail_gate_seconds=4
  same "no agent of its replica set may restart" 1 "$(vtctl host may-stop zone1-101 --what agent 2>&1 | grep -c 'zone1-103 is down')"
  previews replace-host -e "vitrail_old=$(address_of h3)"
  killed "Replace its coordinator" $((RANDOM % 80)) replace-host -e "vitrail_old=$(address_of h3)"
  succeeds replace-host -e "vitrail_old=$(address_of h3)"
  expect "the group has the new member" "1 2 4" voters
  expect "one primary, two replicas" "1 primary, 2 replica" tablets
  expect "all is well" "all is well" headline
}

# The same programs with one more section, so that their checksums differ.
build_next_packages() {
  local program
  mkdir -p "$dir/next-programs"
  for program in vt-agent vt-coordinator vtctl; do
    objcopy --add-section .next="$dir/key.pub" "$binaries/$program" "$dir/next-programs/$program"
  done
  VT_BIN_DIR=$dir/next-programs VT_GZIP_LEVEL=1 VT_PACKAGE_VERSION=$version+1 "$scripts/build-packages" "$dir/next" >/dev/null
  edit_inventory "s|^vitrail_packages=.*|vitrail_packages=$dir/next|"
}

life_upgrades_vitrail() {
  local before
  build_next_packages
  before="$(server_pids) $(failovers)"
  succeeds upgrade
  same "it has saved the topology" 1 "$(find "$dir/inventory/topology-backups" -type f | wc -l)"
  same "mysqld and the primary have stayed" "$before" "$(server_pids) $(failovers)"
  for host in "${hosts[@]}"; do
    same "$host: its daemons run the new version" "/usr/bin/vt-coordinator /usr/bin/vt-agent" "$(programs_on "$host")"
  done
  changes_nothing upgrade
}

# at_mysqld HOST STATEMENT: past the routers, with the agent's account.
at_mysqld() {
  on_lan ssh -F "$dir/ssh_config" "$(address_of "$1")" "$mysql_on_hosts/bin/mysql" --defaults-file=/dev/stdin --socket=/var/lib/vitrail/agent/mysqld.sock \
    --batch --skip-column-names "--execute='$2'" <<<$'[client]\nuser=vt_admin\npassword='"$(<"$dir/inventory/secrets/admin")"
}

life_upgrades_mysql() {
  local host before
  local new_mysql=(-e "vitrail_mysql_prefix=$mysql_on_hosts" -e "vitrail_mysql_archive=$archive")
  before=$(sql h8 "$sum_sample")
  same "the sample has 200,000 rows" 200000 "${before%%$'\t'*}"
  refuses "has no verified backup" upgrade-mysql "${new_mysql[@]}"
  install -d -o 15306 -g 15306 "$dir/shared/backups"
  echo vitrail_backup_store=/mnt/shared/backups >>"$dir/inventory/hosts"
  succeeds site
  same "the coordinators have moved to the agents' account" "vitrail vitrail vitrail" "$(for host in "${hosts[@]}"; do coordinator_account "$host"; done | xargs)"
  patience_s=300 expect "a store that is added later gets a backup" 1 verified_backups

  edit_inventory -e "s|^vitrail_mysql_prefix=.*|vitrail_mysql_prefix=$mysql_on_hosts|" -e "s|^vitrail_mysql_archive=.*|vitrail_mysql_archive=$archive|"
  previews upgrade-mysql -e vitrail_go=primary
  killed "Look whether the tablet is drained" $((RANDOM % 16)) upgrade-mysql
  succeeds upgrade-mysql
  expect "it stops before the primary" "primary:8 replica:9 replica:9" mysql_versions
  succeeds upgrade-mysql -e vitrail_go=primary
  expect "all run the new MySQL" "primary:9 replica:9 replica:9" mysql_versions
  for host in "${hosts[@]}"; do same "$host: its rows are as before" "$before" "$(at_mysqld "$host" "$sum_sample")"; done
  changes_nothing upgrade-mysql -e vitrail_go=primary
  expect "all is well" "all is well" headline
}

last_drains() { vtctl events --limit 10000 -o json | json '*[e["kind"] for e in sorted(it, key=lambda e: e["sequence"]) if e["kind"].endswith("drained")][-4:]'; }

life_changes_a_setting() {
  local host
  echo 'vitrail_my_cnf="max_connections = 321"' >>"$dir/inventory/hosts"
  succeeds site
  previews restart-mysqld
  vtctl host drain "$(address_of h1)" --wait
  refuses "zone1-101 is drained already" restart-mysqld --limit h2 -e vitrail_gate_seconds=4
  vtctl host undrain "$(address_of h1)"
  book_log=$dir/other.log book restart-mysqld --limit h1 >"$dir/other.status" &
  succeeds restart-mysqld --limit h2
  wait $!
  same "a second playbook at the same time succeeds too" 0 "$(<"$dir/other.status")"
  same "the two have taken turns" "tablet.drained tablet.undrained tablet.drained tablet.undrained" "$(last_drains)"
  killed "Look whether the tablet is drained" $((RANDOM % 11)) restart-mysqld
  succeeds restart-mysqld
  for host in "${hosts[@]}"; do
    expect "$host: mysqld has the setting" 1 has_metric "$host" 'vt_mysqld_max_connections 321'
  done
  changes_nothing restart-mysqld
}

has_metric() { web "https://$(address_of "$1"):15201/metrics" | grep -c "^$2"; }
homes() { vtctl shard list lab -o json | json '*(shard["replica_set"] for shard in it)'; }

life_grows() {
  local host
  for host in h5 h6 h7; do
    edit_inventory "s/^\[agents\]/&\n$host ansible_host=$(address_of "$host") vitrail_alias=zone1-10${host#h} vitrail_replica_set=second/"
  done
  previews add-replica-set -e vitrail_set=second
  killed "Create the certificate authority" $((RANDOM % 50)) add-replica-set -e vitrail_set=second
  succeeds add-replica-set -e vitrail_set=second
  vtctl shard move lab/80- --to second
  vtctl workflow complete lab
  same "the second replica set has half of the shards" "main main second second" "$(homes)"
  changes_nothing add-host
}

scraped() {
  web http://127.0.0.1:9090/api/v1/targets | json 'sum(t["health"] == "up" for t in it["data"]["activeTargets"]), "of", len(it["data"]["activeTargets"])'
}
# promtool does not read OpenMetrics, whose HELP lines lack `_total`. The names in milliseconds stay for existing users.
metric_complaints() {
  { web --fail "https://$(address_of "$1"):$2/metrics" || echo "no metrics"; } | promtool check metrics 2>&1 |
    grep -vE '_total no help text$|_ms metric names should not contain abbreviated units$' || true
}

# The Prometheus of this machine, with the files that the playbook has put on h8.
life_is_monitored() {
  local pid leader
  rm -rf "$dir/monitoring"
  mkdir "$dir/monitoring"
  on_host h8 tar -C /etc/prometheus/vitrail -cf - . | tar -C "$dir/monitoring" -xf -
  same "h8 has the dashboards" 5 "$(find "$dir/monitoring/dashboards" -name '*.json' | wc -l)"
  { echo 'global: {scrape_interval: 2s}' && sed "s|/etc/prometheus/vitrail|$dir/monitoring|g" "$dir/monitoring/scrape.yml"; } >"$dir/monitoring/all.yml"
  nsenter --net="/run/netns/$lan" -- timeout 300 prometheus --config.file="$dir/monitoring/all.yml" --storage.tsdb.path="$dir/monitoring/data" \
    --web.listen-address=127.0.0.1:9090 2>"$dir/monitoring/log" 8>&- 3>&- &
  pid=$!
  expect "Prometheus finds three coordinators, six tablets and the router" "10 of 10" scraped
  same "promtool accepts the metrics of a coordinator and an agent" "" "$(metric_complaints h1 15101; metric_complaints h1 15201)"
  leader=$(leader_host)
  on_host "$leader" systemctl stop vt-coordinator
  expect "it keeps all targets without the leader" "9 of 10" scraped
  on_host "$leader" systemctl start vt-coordinator
  expect "and scrapes all again" "10 of 10" scraped
  kill "$pid"
}

life_replaces_the_ca() {
  local before errors
  before=$(md5sum <"$dir/inventory/pki/ca/current.pem") errors=$(wc -l <"$dir/load/errors")
  previews rotate-certificates -e vitrail_ca_step=all
  killed "Change the PKI for step 1" $((RANDOM % 22)) rotate-certificates -e vitrail_ca_step=all
  succeeds rotate-certificates -e vitrail_ca_step=all
  same "the CA is another" yes "$([ "$(md5sum <"$dir/inventory/pki/ca/current.pem")" != "$before" ] && echo yes)"
  same "the client has seen no error" "$errors" "$(wc -l <"$dir/load/errors")"
  changes_nothing rotate-certificates
  expect "all is well" "all is well" headline
  changes_nothing check
  previews backup-topology
}

life_shrinks() {
  previews remove-host -e vitrail_host=h5
  killed "Look whether the tablet is drained" $((RANDOM % 8)) remove-host -e vitrail_host=h5
  succeeds remove-host -e vitrail_host=h5
  expect "its tablet is gone" "2 primary, 3 replica" tablets
  changes_nothing remove-host -e vitrail_host=h5
  edit_inventory '/^h5 /d'
  refuses one-loss-stops-writes check
}

part_life() {
  local stage hosts=(h1 h2 h3) coordinators
  "$scripts/need" curl=curl prometheus=prometheus objcopy=binutils
  coordinators=$(address_of h1):15100,$(address_of h2):15100,$(address_of h4):15100
  life_begins
  start_load h8
  hosts=(h1 h2 h4)
  for stage in loses_a_host upgrades_vitrail upgrades_mysql changes_a_setting grows replaces_the_ca is_monitored shrinks; do
    step "life: ${stage//_/ }"
    "life_$stage"
    expect_writes "after that"
  done
  stop_load
  echo "     the client's errors:"
  sed 's/ at line [0-9]*//' "$dir/load/errors" | cut -c1-150 | sort | uniq -c
  [ "$failed" = 0 ] || tell
}
