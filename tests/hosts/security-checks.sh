# shellcheck shell=bash
# security-checks.sh - the parts `security` and `opt_in` of `run`. h1 to h3 are the replica set main, h4 is only a router,
# and h5 and h6 are the replica set second.
# shellcheck disable=SC2154,SC2034 # `run` sets and reads the variables that are not set or read here

# as_root HOST STATEMENTS: at that host's mysqld, over its socket.
as_root() {
  on_lan ssh -F "$dir/ssh_config" "$(address_of "$1")" "$mysql_on_hosts/bin/mysql" --no-defaults --user=root \
    --socket=/var/lib/vitrail/agent/mysqld.sock --batch --skip-column-names <<<"$2"
}
# lets_in HOST USER PASSWORD: whether that host's mysqld accepts the password.
lets_in() {
  on_lan ssh -F "$dir/ssh_config" "$(address_of "$1")" "$mysql_on_hosts/bin/mysql" --defaults-file=/dev/stdin \
    --socket=/var/lib/vitrail/agent/mysqld.sock "--execute='DO 1'" <<<$'[client]\nuser='"$2"$'\npassword='"$3" 2>/dev/null && echo yes || echo no
}
secret() { cat "$dir/inventory/secrets/$1"; }
# accepted HOST ADMIN REPLICATION APP
accepted() { echo "$(lets_in "$1" vt_admin "$2") $(lets_in "$1" vt_clone "$3") $(lets_in "$1" vt_app "$4")"; }
findings_of() { { vtctl doctor -o json 2>/dev/null || true; } | json "sum(finding['id'] == '$1' for finding in it)"; }
host_of_primary() { vtctl replica-set show "$1" -o json | json '"h" + it["primary"][-1]'; }
# names_the_ca COMMAND...: its output says that a certificate was refused.
names_the_ca() {
  local said
  said=$("$@" 2>&1) || true
  if grep -qiE 'UnknownIssuer|certificate verify failed|certificate.* (CA|signed)' <<<"$said"; then echo yes; else tail -n 5 <<<"$said"; fi
}
logged() { on_host "$1" journalctl --unit=vt-agent --no-pager --output=cat | grep -- "$2"; }
agent_pids() { for host in "$@"; do on_host "$host" systemctl show --property=MainPID --value vt-agent vt-mysqld; done | xargs; }

security_begins() {
  local routers=(h4) host keyspace
  new_hosts 6
  write_inventory
  for host in h5 h6; do
    edit_inventory "s/^\[all:vars\]/$host ansible_host=$(address_of "$host") vitrail_alias=zone1-10${host#h} vitrail_replica_set=second\n&/"
  done
  # So the routers log in to the servers all the time.
  install -D /dev/stdin "$dir/inventory/group_vars/agents.yml" <<<'vitrail_router_settings: {server_connection_life_s: 1}'
  install -d -o 15306 -g 15306 "$dir/shared/backups"
  echo vitrail_backup_store=/mnt/shared/backups >>"$dir/inventory/hosts"
  succeeds site
  write_client_configuration
  patience_s=300 expect "two replica sets have formed" "2 primary, 3 replica" tablets
  vtctl keyspace create lab --replica-set main
  vtctl keyspace create moved --replica-set main
  vtctl keyspace create other --replica-set second
  for keyspace in lab moved other; do
    expect "$keyspace has a table" "" sql h4 "CREATE TABLE IF NOT EXISTS $keyspace.t (i INT PRIMARY KEY); REPLACE INTO $keyspace.t VALUES (0)"
  done
  patience_s=300 expect "both replica sets have a backup" 2 verified_backups
}

security_is_the_default() {
  same "the doctor finds no weak setting" 0 "$(findings_of weak-setting)"
  same "a client without TLS is refused" 1 "$(on_lan "$client/bin/mysql" --defaults-extra-file="$dir/client.cnf" --host="$(address_of h4)" \
    --port=15306 --ssl-mode=DISABLED --get-server-public-key --execute='DO 1' 2>&1 | grep -c 3159)"
  same "the router's host has only the app password" "0 0 1" "$(for name in admin replication app; do
    on_host h4 cat /etc/vitrail/credentials.toml | grep -cFf "$dir/inventory/secrets/$name" || true; done | xargs)"
  same "vtctl verifies the routers, with and without a tablet" "7 7" "$(for host in h1 h4; do
    VT_PASSWORD=$(secret user_app) vtctl sql --router "$(address_of "$host"):15306" --user app -e 'SELECT 7 AS n' 2>&1 | tail -n 1; done | xargs)"
}

# show_certificate HOST FOLDER: its mysqld shows that certificate to new connections. Open ones stay.
show_certificate() {
  as_root "$1" "SET GLOBAL ssl_cert = '$2/certificate.pem', GLOBAL ssl_key = '$2/key.pem', GLOBAL ssl_ca = '$2/ca.pem'; ALTER INSTANCE RELOAD TLS"
}
# Logins from other hosts, successful or not. The log has a line for each, once the client has sent its user's name.
logins_at() {
  on_host "$1" cat /var/lib/vitrail/agent/logins.log | grep -P "^\S+\s+\d+ Connect\t.*@'?$subnet" | grep -vcF "$(address_of "$1")" || true
}
stream_from() {
  on_lan timeout 60 "$client/bin/mysqlbinlog" --defaults-extra-file="$dir/client.cnf" --host="$(address_of "$1")" --port=15306 --user='app|lab' \
    --read-from-remote-source=BINLOG-DUMP-GTIDS any
}
prepared_at() { as_root "$1" 'XA RECOVER' | wc -l; }

# The impostor's certificate names the right addresses. Only its CA is another.
issue_to_impostors() {
  rm -rf "$dir/other-pki"
  "$binaries/vtctl" pki --pki-dir "$dir/other-pki" init >/dev/null
  "$binaries/vtctl" pki --pki-dir "$dir/other-pki" issue agent impostor --host "$(address_of "$1")" --host "$(address_of "$2")" >/dev/null
  install -D -o 15306 -m 600 -t "$dir/shared/impostor" "$dir"/other-pki/issued/agent-impostor/*.pem
}
become_impostors() {
  local host
  for host in "$@"; do
    show_certificate "$host" /mnt/shared/impostor
    as_root "$host" "SET GLOBAL general_log_file = '/var/lib/vitrail/agent/logins.log', GLOBAL general_log = ON"
  done
}

# The primary of main and one of its replicas are the impostors.
security_refuses_another_ca() {
  local primary second replica other host xid
  primary=$(host_of_primary main) second=$(host_of_primary second) replica=$(a_replica) xid="'$(printf %032d 1)-1', 'main', 5657682"
  other=$(printf '%s\n' "${hosts[@]}" | grep -vx -e "$primary" -e "$replica")
  issue_to_impostors "$primary" "$other"
  become_impostors "$primary" "$other"

  expect "a router refuses it" yes names_the_ca sql h4 "SELECT SLEEP(1) FROM lab.t"
  expect "a stream refuses it" yes names_the_ca stream_from h4
  expect "the check of replicas refuses it" yes names_the_ca vtctl replica-set check main
  as_root "$second" "XA START $xid; INSERT INTO other.t VALUES (1); XA END $xid; XA PREPARE $xid"
  expect "the recovery of commits refuses it" yes names_the_ca logged "$second" 'stay prepared'
  same "and decides nothing" 1 "$(prepared_at "$second")"
  vtctl shard move moved --to second --postpone --no-wait
  expect "a move refuses it" yes names_the_ca vtctl workflow show moved
  expect "a restore refuses it" yes names_the_ca vtctl restore keyspace lab --as rescue
  on_host "$replica" systemctl restart vt-agent
  on_host "$other" systemctl restart vt-agent
  expect "the archive refuses it" yes names_the_ca vtctl archive status -o json
  as_root "$replica" "STOP REPLICA IO_THREAD; START REPLICA IO_THREAD"
  expect "replication refuses it" yes names_the_ca as_root "$replica" "SELECT last_error_message FROM performance_schema.replication_connection_status"
  same "no other host has begun a login at either impostor" "0 0" "$(logins_at "$primary") $(logins_at "$other")"

  show_certificate "$primary" /etc/vitrail/tls/agent
  show_certificate "$other" /etc/vitrail/tls/agent
  expect "with the right certificate, the branch is ended" 0 prepared_at "$second"
  same "the same log now shows logins" yes "$([ "$(logins_at "$primary")" -gt 0 ] && echo yes)"
  for host in "$primary" "$other"; do as_root "$host" "SET GLOBAL general_log = OFF"; done
  expect "the replica connects again" "ON YES" channel_of "$replica"
}

# A tablet without data is cloned only if the others no longer have the whole binary log.
purge_logs() {
  local host
  for host in "$@"; do as_root "$host" "FLUSH LOCAL BINARY LOGS; DO SLEEP(3); PURGE BINARY LOGS BEFORE NOW()"; done
}
lose_data() { on_host "$1" "systemctl stop vt-agent vt-mysqld; rm -r /var/lib/vitrail/mysql; touch /var/lib/vitrail/agent/data-given-up"; }

is_refused() { on_host "$1" "journalctl --unit=vt-agent --since=@$2 | grep -q 'error 1236'" && echo yes; }

# The donor is the primary. A replica that it has refused waits 10 s before it clones, and the certificate changes meanwhile.
security_refuses_a_donor() {
  local donor recipient since
  since=$(date +%s) donor=$(host_of_primary main) recipient=$(a_replica)
  purge_logs "$donor"
  lose_data "$recipient"
  on_host "$donor" rm -f /var/lib/vitrail/agent/logins.log
  issue_to_impostors "$donor" "$donor"
  on_host "$recipient" systemctl start vt-mysqld vt-agent
  expect "the primary lacks the logs that it needs" yes is_refused "$recipient" "$since"
  become_impostors "$donor"
  expect "a clone refuses it" yes names_the_ca logged "$recipient" 'the donor'
  same "the recipient has begun no login" 0 "$(on_host "$donor" cat /var/lib/vitrail/agent/logins.log | grep -cF "$(address_of "$recipient")")"
  show_certificate "$donor" /etc/vitrail/tls/agent
  as_root "$donor" "SET GLOBAL general_log = OFF"
  expect "with the right certificate, it is cloned" Completed as_root "$recipient" "SELECT state FROM performance_schema.clone_status"
  expect "and replicates" "ON YES" channel_of "$recipient"
}

channel_of() {
  as_root "$1" "SELECT service_state, ssl_verify_server_certificate FROM performance_schema.replication_connection_status
    JOIN performance_schema.replication_connection_configuration USING (channel_name)" | xargs
}
expect_new_passwords() {
  same "$1: mysqld refuses the old passwords, and accepts the new ones" "no no no yes yes yes" \
    "$(accepted "$@") $(accepted "$1" "$(secret admin)" "$(secret replication)" "$(secret app)")"
}
no_errors() { same "the writers have seen no error" "" "$(sort "$dir/load/errors" | uniq -c)"; }

security_changes_passwords() {
  local host old pids replica
  old=("$(secret admin)" "$(secret replication)" "$(secret app)") pids=$(agent_pids h1 h2 h3 h4)
  start_load h4 h1
  refuses "would be locked out" change-passwords --limit '!h3'
  killed "Write the passwords for the step use" $((RANDOM % 6)) change-passwords
  expect "the doctor names the unfinished change" 1 findings_of password-change
  succeeds change-passwords
  for host in h1 h2 h3 h5 h6; do expect_new_passwords "$host" "${old[@]}"; done
  expect "the doctor is content" 0 findings_of password-change
  replica=$(a_replica)
  as_root "$replica" "STOP REPLICA IO_THREAD; START REPLICA IO_THREAD"
  expect "a replica connects with the new password" "ON YES" channel_of "$replica"
  same "nothing has restarted" "$pids" "$(agent_pids h1 h2 h3 h4)"
  stop_load
  no_errors
  same "a move that began before the change switches" 0 "$(vtctl workflow switch moved >&3 2>&3; echo $?)"
  same "a backup from before the change is restored" 0 "$(vtctl restore tablet "zone1-10${replica#h}" --replace >&3 2>&3; echo $?)"
  expect "and replicates" "ON YES" channel_of "$replica"
  expect_new_passwords "$replica" "${old[@]}"
}

# It has lost its data too, so it must be cloned from servers that have forgotten its passwords.
security_misses_a_change() {
  local down old new
  old=("$(secret admin)" "$(secret replication)" "$(secret app)") down=$(a_replica)
  purge_logs "${hosts[@]}"
  lose_data "$down"
  start_load h4
  succeeds change-passwords --limit "!$down"
  new=$(secret app)
  on_host "$down" systemctl start vt-mysqld vt-agent
  expect "the doctor names the host that missed the change" 1 doctor_says "passwords on zone1-10${down#h} differ"
  succeeds site --limit "$down" --check
  same "site.yml warns, and would keep its passwords" "yes 0" "$(book_said 'Run change-passwords.yml') $(changed_in_book)"
  succeeds change-passwords
  same "the second run only finishes the change" "$new" "$(secret app)"
  expect_new_passwords "$down" "${old[@]}"
  expect "$down replicates" "ON YES" channel_of "$down"
  stop_load
  no_errors
}

revoked() { vtctl certificate list -o json | grep -c -m1 stolen; }
uses_revoked() {
  vtctl certificate list -o json | json "[one['id'] in [gone['id'] for gone in it['revoked']] for one in it['connected'] if one['holder'] == '$1']"
}

# The certificate of the primary's host, which its agent, its router and its mysqld show.
security_revokes_a_certificate() {
  local primary issued
  primary=$(host_of_primary main) && issued=$dir/inventory/pki/issued/agent-zone1-10${primary#h}
  start_load h4 "$primary"
  rm -rf "$dir/stolen" && cp -r "$issued" "$dir/stolen"
  "$binaries/vtctl" pki --pki-dir "$dir/inventory/pki" rotate agent "zone1-10${primary#h}"
  succeeds rotate-certificates
  vtctl certificate revoke "$dir/stolen" --reason stolen
  expect "the coordinators list the revocation" 1 revoked
  expect "its agent is connected with another certificate" "[False]" uses_revoked "agent zone1-10${primary#h}"
  expect "no agent is silent" 0 findings_of tablet-silent
  same "mysqld shows the new certificate" "$(openssl x509 -noout -serial -in "$issued/certificate.pem")" \
    "$(on_lan openssl s_client -starttls mysql -connect "$(address_of "$primary"):15206" </dev/null 2>/dev/null | openssl x509 -noout -serial)"
  same "the primary has stayed" "$primary" "$(host_of_primary main)"
  stop_load
  no_errors
}

part_security() {
  local stage
  "$scripts/need" openssl=openssl
  security_begins
  for stage in is_the_default refuses_another_ca changes_passwords refuses_a_donor misses_a_change revokes_a_certificate; do
    step "security: ${stage//_/ }"
    "security_$stage"
  done
  [ "$failed" = 0 ] || tell
}

settings_on() { on_host "$1" cat /etc/vitrail/agent.toml /etc/vitrail/my.cnf; }

# The playbook of the last release sets up the cluster.
part_opt_in() {
  local routers=(h4) before
  new_hosts 4
  write_inventory
  mkdir "$dir/released"
  git -C "$repository" archive a7f4cc7e ansible systemd | tar -C "$dir/released" -xf -
  playbook=$dir/released/ansible/site.yml play "$dir/first.log" >/dev/null || die "the released playbook failed; see $dir/first.log"
  write_client_configuration
  check_rollout
  expect "a keyspace is created" lab create_keyspace
  expect "the doctor names three weak settings" 3 findings_of weak-setting
  start_load h4
  before=$(settings_on h1)
  succeeds site
  same "site.yml leaves the settings as they are" "$before" "$(settings_on h1)"
  expect "it takes the surplus passwords from the router" 2 findings_of weak-setting
  no_errors
  printf 'vitrail_server_tls=verify\nvitrail_tls_required=true\n' >>"$dir/inventory/hosts"
  succeeds site
  same "verification waits for the servers' certificates" "yes 1" "$(book_said 'not in effect yet') $(findings_of weak-setting)"
  succeeds restart-mysqld
  succeeds site
  expect "the doctor finds no weak setting" 0 findings_of weak-setting
  expect "a replica verifies its primary" "ON YES" channel_of "$(a_replica)"
  stop_load
  [ "$failed" = 0 ] || tell
}
