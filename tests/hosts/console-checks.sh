# shellcheck shell=bash
# console-checks.sh - the part `console` of `run`: what an operator on call sees and does, and changes of the coordinators' group.
# shellcheck disable=SC2154 # `run` sets the variables that are not set here

console_of() { echo "https://$(address_of "$1"):15101"; }
web() { on_lan curl --silent --noproxy '*' --max-time 20 --cacert "$dir/inventory/pki/issued/operator-admin/ca.pem" "$@"; }
status_code() { web --output "$dir/page.html" --write-out '%{http_code}' "$@"; }
# cookie_of ROLE-NAME
cookie_of() {
  on_lan "$binaries/vtctl" --coordinators "$coordinators" --tls-dir "$dir/inventory/pki/issued/$1" console -o json 2>/dev/null |
    json '"__Host-vitrail=" + it["url"].split("ticket=")[1]'
}
leader_host() { vtctl coordinator list -o json | json '"h" + str(it["leader_id"])'; }
epoch() { vtctl replica-set show main -o json | json 'it["epoch"]'; }
verified_backups() { vtctl backup list -o json | json 'sum(backup["state"] == "verified" for backup in it)'; }
a_replica() { for host in "${hosts[@]}"; do [ "$host" = "$(primary_host)" ] || { echo "$host"; return; }; done; }

check_in_a_browser() {
  local status=0
  vtctl user create leaving --grant read:lab <<<"$RANDOM$RANDOM$RANDOM" >/dev/null
  on_lan env VT_BIN_DIR="$binaries" VT_COORDINATORS="$coordinators" VT_TLS_DIR="$dir/inventory/pki/issued/operator-admin" \
    VT_PKI_DIR="$dir/inventory/pki" VT_CONSOLES="$(console_of h1) $(console_of h2)" VT_DROPPED_USER=leaving \
    timeout 600 "$repository/tests/cluster/console/run" 8>&- 3>&- || status=$?
  same "every page passes axe and its security policy, and every form works by keyboard without scripts" 0 "$status"
  expect "the backup that the form has started is verified" 2 verified_backups
}

check_refused_forms() {
  local form=(--data 'of=main&number=5&reason=not+allowed' "$(console_of h1)/do/hold") codes before
  "$binaries/vtctl" pki --pki-dir "$dir/inventory/pki" issue viewer guest >/dev/null 2>&1
  same "a viewer's form is refused" 403 "$(status_code --cookie "$(cookie_of viewer-guest)" --header 'Sec-Fetch-Site: same-origin' "${form[@]}")"
  expect "the leader's audit log has the attempt" 1 on_host "$(leader_host)" "journalctl -u vt-coordinator | grep guest | grep -c 'SetHold.*PermissionDenied'"
  same "an operator's form from another site is refused" 403 \
    "$(status_code --cookie "$(cookie_of operator-admin)" --header 'Sec-Fetch-Site: cross-site' "${form[@]}")"
  same "so is one that names no site" 403 "$(status_code --cookie "$(cookie_of operator-admin)" "${form[@]}")"
  same "none of them has set a hold" 0 "$(doctor_says '"held"')"

  before=$(leader_host)
  codes=$(web --parallel --parallel-max 10 --no-progress-meter --output /dev/null --write-out '%{http_code}\n' "$(console_of "$before")/sign-in?ticket=guess[1-100]")
  same "100 wrong sign-in links are refused" "100 403" "$(sort <<<"$codes" | uniq -c | xargs)"
  same "the leader has stayed" "$before" "$(leader_host)"
  echo "     $(web "$(console_of "$before")/metrics" | grep '^vt_coordinator_stalls_total')"
}

# Whoever comes second is refused with the reason, or finds the work done.
check_two_switchovers() {
  local target before cookie page command=0
  target=zone1-10$(a_replica | tr -d h) before=$(epoch) cookie=$(cookie_of operator-admin)
  status_code --cookie "$cookie" --header 'Sec-Fetch-Site: same-origin' --data "of=main&to=$target&reason=both&request_id=form-1" \
    "$(console_of h1)/do/switchover" >"$dir/form.status" &
  vtctl replica-set switchover main --to "$target" >"$dir/switchover.log" 2>&1 || command=$?
  wait $!
  page=$(<"$dir/form.status")
  echo "     the form: $page $(sed -n 's/.*role="alert">\([^<]*\).*/\1/p' "$dir/page.html"); vtctl: $command $(tail -n 1 "$dir/switchover.log")"
  same "one of two switchovers is carried out, and the other is refused" yes "$([[ "$page $command" == @(303 4|409 0) ]] && echo yes)"
  expect "all is well" "all is well" headline
  same "the primary has moved once" "h${target: -1} $((before + 1))" "$(primary_host) $(epoch)"
}

# The number of places that name the finding: status, the first page, and the metric that alerts use.
places_with() {
  local leader
  leader=$(console_of "$(leader_host)")
  {
    { vtctl status -o json 2>/dev/null || true; } | grep -m1 "\"id\": \"$1\""
    web "$leader/" | grep -o -m1 "/findings#$1\"" | head -n 1
    web "$leader/metrics" | grep -m1 "^vt_coordinator_findings{id=\"$1\""
  } | wc -l
}

# fault ID HOST CAUSE FIX
fault() {
  on_host "$2" "$3"
  expect "status, the console and the metrics name $1" 3 places_with "$1"
  on_host "$2" "$4"
}

check_findings() {
  local replica follower data=/var/lib/vitrail/mysql
  local remove_data="mv $data $data.aside && pkill -KILL -u vitrail -x mysqld" restore_data="mv $data.aside $data"
  replica=$(a_replica) follower=$([ "$(leader_host)" = h1 ] && echo h2 || echo h1)
  fault coordinator-missing "$follower" 'systemctl stop vt-coordinator' 'systemctl start vt-coordinator'
  fault tablet-silent "$replica" 'systemctl stop vt-agent' true
  fault one-loss-stops-writes "$replica" true 'systemctl start vt-agent'
  expect "all is well" "all is well" headline
  fault mysqld-down "$replica" "$remove_data" "$restore_data"
  expect "all is well" "all is well" headline
  vtctl hold main --for 10m --reason "a test" >/dev/null
  fault no-primary "$(primary_host)" 'systemctl stop vt-agent && pkill -KILL -u vitrail -x mysqld' 'systemctl start vt-agent'
  vtctl hold main --end >/dev/null
  expect "all is well" "all is well" headline
}

check_bundle() {
  local secret
  vtctl support-bundle "$dir/bundle.tar.gz" >/dev/null
  tar -xzOf "$dir/bundle.tar.gz" >"$dir/bundle.txt"
  same "the support bundle has the logs of all hosts" 6 "$(tar -tzf "$dir/bundle.tar.gz" | grep -c '/mysqld.log$\|/coordinator.log$')"
  same "it is smaller than 50 MiB" "$dir/bundle.tar.gz" "$(find "$dir/bundle.tar.gz" -size -50M)"
  for secret in secrets/{admin,replication,app,user_app,backup.key} pki/issued/{agent-zone1-101,coordinator-1}/key.pem; do
    same "it has nothing of $secret" 0 "$(grep -cFf <(grep -vE '^(-----|#|$)' "$dir/inventory/$secret") "$dir/bundle.txt")"
  done
}

page_without_leader() {
  web --cookie "$1" "$(console_of h1)/replica-set/main" | grep -oE 'h1>No leading coordinator|last had a leader [0-9.]+ s ago|class="button"' | sed 's/[0-9.]* s ago/N s ago/'
}

check_lost_majority() {
  local cookie
  cookie=$(cookie_of operator-admin)
  on_host h2 systemctl stop vt-coordinator
  on_host h3 systemctl stop vt-coordinator
  expect "without a majority, the page says so and since when, and has no buttons" $'h1>No leading coordinator\nlast had a leader N s ago' page_without_leader "$cookie"
  on_host h2 systemctl start vt-coordinator
  on_host h3 systemctl start vt-coordinator
  expect "all is well" "all is well" headline
}

# As docs/operations/hosts.md says.
check_five_coordinators() {
  local host
  for host in h4 h5; do edit_inventory "s/^\[agents\]/$host ansible_host=$(address_of "$host") vitrail_member_id=${host#h}\n&/"; done
  previews add-host
  killed "Add the coordinator" $((RANDOM % 40)) add-host
  succeeds add-host
  same "five coordinators vote" "1 2 3 4 5" "$(voters)"
  succeeds site
  vtctl coordinator transfer --to 5 >/dev/null
  for host in h5 h4; do succeeds remove-host -e "vitrail_host=$host"; done
  edit_inventory '/^h[45] /d'
  succeeds site
  same "three coordinators vote again" "1 2 3" "$(voters)"
  expect "all is well" "all is well" headline
}

part_console() {
  "$scripts/need" curl=curl
  "$repository/tests/cluster/console/run" --install
  mixed_hosts 5
  write_inventory
  echo vitrail_backup_store=/mnt/shared/backups >>"$dir/inventory/hosts"
  install -d -o 15306 -g 15306 "$dir/shared/backups"
  succeeds site
  write_client_configuration
  check_sql
  expect "the schedule makes a first backup in a directory" 1 verified_backups
  changes_nothing site
  step forms
  check_in_a_browser
  check_refused_forms
  check_two_switchovers
  step findings
  check_findings
  check_bundle
  check_lost_majority
  step "five coordinators, and three again"
  start_load h1
  check_five_coordinators
  stop_load
  [ "$failed" = 0 ] || tell
}
