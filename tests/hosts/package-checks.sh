# shellcheck shell=bash
# package-checks.sh - the checks of the Debian packages, and a write load; sourced by `run`.
# shellcheck disable=SC2154 # `run` sets the variables that are not set here

all_packages=(vitrail-agent vitrail-coordinator vitrail-ctl)
# A write load ends after this long, whatever happens to the test.
load_max_s=10800

# upload HOST DIRECTORY: its packages replace those in the host's ~/debs.
upload() {
  (cd "$2" && tar -cf - ./*.deb) |
    on_lan ssh -F "$dir/ssh_config" "$(address_of "$1")" 'rm -rf debs && mkdir debs && tar -xf - -C debs'
}

# apt_on HOST ARGUMENT...: prints apt's exit code. Its output is in $dir/apt.log. needrestart restarts services without asking.
apt_on() {
  local status=0
  on_host "$1" DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=a apt-get --yes --allow-downgrades -o APT::Sandbox::User=root "${@:2}" \
    >"$dir/apt.log" 2>&1 || status=$?
  [ "$status" = 0 ] || sed 's/^/     | /' "$dir/apt.log" >&3
  echo "$status"
}
apt_said() { grep -cF -- "$1" "$dir/apt.log" || true; }

# repack PACKAGE DIRECTORY SUFFIX [SED]: the same files, with SUFFIX after the version and SED applied to preinst.
repack() {
  local control
  control=$(mktemp -d "$dir/control.XXXXXX")
  mkdir -p "$2"
  cp "$packages/$1"_*.deb "$2/$1.deb"
  dpkg-deb --control "$2/$1.deb" "$control/files"
  sed -i "/^Version:/s/\$/$3/" "$control/files/control"
  [ -z "${4:-}" ] || sed -i "$4" "$control/files/preinst"
  tar -C "$control/files" -czf "$control/control.tar.gz" .
  ar r "$2/$1.deb" "$control/control.tar.gz"
}

# --- a write load

# Each id is printed after its INSERT was acknowledged. The client ends at its first error, and a new one connects.
write_through() {
  local host=$1 round=0 deadline=$((SECONDS + load_max_s)) number
  while [ -e "$dir/load/on" ] && [ "$SECONDS" -lt "$deadline" ]; do
    round=$((round + 1))
    for ((number = 0; SECONDS < deadline; number++)); do
      [ -e "$dir/load/on" ] || break
      echo "insert into lab.written values ('$host-$round-$number'); select '$host-$round-$number';" || break
      sleep 0.1
    done 2>/dev/null | on_lan timeout "$load_max_s" "$client/bin/mysql" --defaults-extra-file="$dir/client.cnf" \
      --host="$(address_of "$host")" --port=15306 --connect-timeout=5 --batch --skip-column-names --unbuffered --skip-reconnect \
      >>"$dir/load/$host.acknowledged" 2>>"$dir/load/errors" || sleep 0.2
  done
}

acknowledged() { wc -l <"$dir/load/$1.acknowledged"; }
has_written_more() { [ "$(acknowledged "$1")" -gt "$2" ] && echo yes; }
lost_writes() { sql "${writers[0]}" "select id from lab.written" | sort | comm -13 - <(sort "$dir"/load/*.acknowledged) | wc -l; }

expect_writes() {
  local host
  for host in "${writers[@]}"; do
    expect "$host: its router acknowledges writes $1" yes has_written_more "$host" "$(acknowledged "$host")"
  done
}

# start_load HOST...: a client at the router of each.
start_load() {
  local host
  writers=("$@") writer_pids=()
  expect "the load has an empty table" "" sql "$1" "create table if not exists lab.written (id varchar(40) primary key); delete from lab.written"
  rm -rf "$dir/load"
  mkdir "$dir/load"
  touch "$dir/load/on" "$dir/load/errors"
  for host in "${writers[@]}"; do
    : >"$dir/load/$host.acknowledged"
    write_through "$host" 8>&- &
    writer_pids+=($!)
  done
  expect_writes "at the start of the load"
}

stop_load() {
  expect_writes "at the end of the load"
  rm "$dir/load/on"
  wait "${writer_pids[@]}"
  same "none of $(cat "$dir"/load/*.acknowledged | wc -l) acknowledged writes is lost" 0 "$(lost_writes)"
}

# --- hosts without a cluster

unit_states() { on_host "$1" "for unit in vt-coordinator vt-mysqld vt-agent; do systemctl $2 \$unit; done" | paste -sd' '; }
failed_units() { on_host "$1" systemctl list-units --failed --no-legend --plain; }

check_contents() {
  local archives=("$packages"/vitrail-*.tar.gz)
  same "files, modes and scripts of the packages equal the kept copy" "" "$("$scripts/check-packages" "$packages" 2>&1)"
  same "the archive has the three programs" "LICENSE vt-agent vt-coordinator vtctl" \
    "$(tar -tzf "${archives[0]}" | sed -n 's|.*/\(.\)|\1|p' | paste -sd' ')"
}

check_install() {
  local host=$1 name failed_before
  name="$host ($(on_host "$host" cat /etc/debian_version))"
  failed_before=$(failed_units "$host")
  upload "$host" "$packages"
  same "$name: the packages install" 0 "$(apt_on "$host" install './debs/*.deb')"
  same "$name: nothing is started" "inactive inactive inactive" "$(unit_states "$host" is-active)"
  same "$name: nothing is enabled" "disabled disabled disabled" "$(unit_states "$host" is-enabled)"
  on_host "$host" systemctl start vt-coordinator vt-mysqld vt-agent || true
  same "$name: a start without configuration does nothing" "inactive inactive inactive" "$(unit_states "$host" is-active)"
  same "$name: no unit has failed" "$failed_before" "$(failed_units "$host")"
  same "$name: the account exists" 15306 "$(on_host "$host" id -u vitrail)"
  same "$name: the programs run" 3 "$(on_host "$host" 'vt-agent --version; vt-coordinator --version; vtctl --version' | wc -l)"
}

check_purge_of_unused() {
  same "$1: the unused packages are purged" 0 "$(apt_on "$1" purge "${all_packages[@]}")"
  same "$1: they leave no file" "" "$(on_host "$1" "find /etc /usr /var/lib -name '*vitrail*' -o -name 'vt-*' -o -name '*vtctl*'")"
}

check_demo() {
  local host=$1 status=0
  on_lan ssh -F "$dir/ssh_config" "$(address_of "$host")" "mkdir -p $mysql_on_hosts && tar -xzf - -C $mysql_on_hosts" <"$archive"
  on_host "$host" useradd --create-home visitor
  on_host "$host" "timeout 600 runuser --login visitor -c 'VT_MYSQL_PREFIX=$mysql_on_hosts vtctl local demo'" >"$dir/demo.log" 2>&1 || status=$?
  sed 's/^/     | /' "$dir/demo.log"
  same "$host: vtctl local demo succeeds for an ordinary user" 0 "$status"
  same "$host: it ends with 0 writes lost" yes "$(tail -n 20 "$dir/demo.log" | grep -E '(^|[^0-9,])0 writes lost' >/dev/null && echo yes)"
  on_host "$host" "runuser --login visitor -c '$(sed -n 's/^remove  *//p' "$dir/demo.log")'" >/dev/null || true
  expect "$host: the command that it prints stops its cluster" 0 on_host "$host" 'pgrep -u visitor "vt-|mysqld" | wc -l'
}

# --- hosts of a running cluster

main_pid() { on_host "$1" systemctl show --property=MainPID --value "$2"; }
coordinator_account() { on_host "$1" stat -c %U "/proc/$(main_pid "$1" vt-coordinator)"; }
server_pids() { for host in "${hosts[@]}"; do echo "$(mysqld_of "$host") $(main_pid "$host" vt-mysqld)"; done; }
all_pids() {
  server_pids
  for host in "${hosts[@]}" "${routers[@]}"; do on_host "$host" systemctl show --property=MainPID --value vt-agent vt-coordinator; done
}
version_on() { on_host "$1" dpkg-query --show --showformat="'\${db:Status-Status} \${Version}'" "$2"; }
programs_on() { on_host "$1" "for unit in vt-coordinator vt-agent; do readlink /proc/\$(systemctl show -p MainPID --value \$unit)/exe; done" | paste -sd' '; }

check_router() {
  local host=$1
  same "$host: a router without mysqld runs only the agent" "inactive inactive active" "$(unit_states "$host" is-active)"
  expect "$host: it serves" 3 sql "$host" "select count(*) from lab.visit"
}

upgrade_vitrail() {
  local host package
  for package in "${all_packages[@]}"; do repack "$package" "$dir/newer" +1; done
  for host in "${hosts[@]}" "${routers[@]}"; do
    upload "$host" "$dir/newer"
    same "$host: apt upgrades the packages" 0 "$(apt_on "$host" install --only-upgrade './debs/*.deb')"
    same "$host: the newer version is installed" "installed $version+1" "$(version_on "$host" vitrail-agent)"
    same "$host: apt names what needs a restart" 1 "$(apt_said 'vitrail-agent: still running the previous version')"
  done
}

# Vitrail does not link libssl, so libgcc is replaced too. sshd links libssl: its restart shows that needrestart was active.
upgrade_libraries() {
  local host sshd ssl
  ssl=$(on_host "${hosts[0]}" dpkg-query --search "'*/libssl.so.3'" | cut -d: -f1)
  mkdir -p "$dir/libraries"
  (cd "$dir/libraries" && apt-get -qq -o APT::Sandbox::User=root download "$ssl" libgcc-s1)
  for host in "${hosts[@]}"; do
    sshd=$(main_pid "$host" ssh)
    upload "$host" "$dir/libraries"
    same "$host: apt replaces libssl and libgcc" 0 "$(apt_on "$host" install --reinstall './debs/*.deb')"
    same "$host: needrestart restarts sshd" yes "$([ "$(main_pid "$host" ssh)" != "$sshd" ] && echo yes)"
    same "$host: needrestart defers Vitrail's services" "vt-agent vt-coordinator vt-mysqld" \
      "$(sed -n '/being deferred/,$s/.*restart \(vt-[a-z]*\).*/\1/p' "$dir/apt.log" | sort | paste -sd' ')"
  done
}

check_upgrades() {
  local before
  start_load "${hosts[@]}" "${routers[@]}"
  before=$(all_pids)
  upgrade_vitrail
  same "an upgrade keeps the pids of mysqld, guard, agent and coordinator" "$before" "$(all_pids)"
  expect_writes "after the upgrade"
  upgrade_libraries
  same "a library upgrade keeps these pids too" "$before" "$(all_pids)"
  stop_load
  same "the clients saw no error" "" "$(cat "$dir/load/errors")"
}

# Inodes and change times of the files of a package: dpkg's rollback would change them too.
files_of() { on_host "$1" "dpkg-query --listfiles $2 | xargs stat -c '%F %i %z %n' | grep ^regular"; }

# expect_refused HOST PACKAGE REASON: the package that was uploaded to HOST.
expect_refused() {
  local before
  before=$(files_of "$1" "$2" && version_on "$1" "$2" && all_pids)
  same "$1: the downgrade of $2 is refused" 100 "$(apt_on "$1" install "./debs/$2.deb")"
  same "$1: the refusal names the formats" 1 "$(apt_said "$3")"
  same "$1: no file, version or pid has changed" "$before" "$(files_of "$1" "$2" && version_on "$1" "$2" && all_pids)"
}

# The older packages differ only in their version and in the formats that they claim to read.
check_downgrade() {
  local host=h1
  repack vitrail-coordinator "$dir/older" '~1' ''
  upload "$host" "$dir/older"
  expect "$host: the coordinator records its format" "topology 6" on_host "$host" cat /var/lib/vitrail-coordinator/formats
  same "$host: a downgrade within that format works" 0 "$(apt_on "$host" install ./debs/vitrail-coordinator.deb)"
  same "$host: so does the way back" 0 "$(apt_on "$host" install /var/cache/vitrail/vitrail-coordinator.deb)"
  repack vitrail-coordinator "$dir/older" '~1' "s/^readable=.*/readable='topology 5'/"
  repack vitrail-agent "$dir/older" '~1' "s/^readable=.*/readable='agent-state 0'/"
  upload "$host" "$dir/older"
  expect_refused "$host" vitrail-coordinator "has topology format 6, but this version reads only up to format 5"
  expect_refused "$host" vitrail-agent "has agent-state format 1, but this version reads only up to format 0"
}

primary_host() { vtctl replica-set show main -o json | sed -n 's/^  "primary": "zone1-10\(.\)".*/h\1/p'; }
data_of() { on_host "$1" "cd /var/lib/vitrail && { find . -printf '%p %m %U %G\n'; find . -type f -exec sha256sum {} +; } | sort | sha256sum"; }

check_removal() {
  local host before other others=()
  host=$(primary_host)
  for other in "${hosts[@]}" "${routers[@]}"; do [ "$other" = "$host" ] || others+=("$other"); done
  start_load "${others[@]}"
  before=$(all_pids)
  same "$host: apt remove is refused while mysqld runs" 100 "$(apt_on "$host" remove vitrail-agent)"
  same "$host: the refusal names both commands" "1 1" "$(apt_said 'vtctl host drain HOST --wait') $(apt_said 'systemctl stop vt-mysqld')"
  same "$host: the package stays" "installed $version+1" "$(version_on "$host" vitrail-agent)"
  same "$host: all pids stay" "$before" "$(all_pids)"

  vtctl host drain "$(address_of "$host")" --wait
  on_host "$host" systemctl stop vt-mysqld
  same "$host: apt remove works after these commands" 0 "$(apt_on "$host" remove "${all_packages[@]}")"
  same "$host: no program of Vitrail runs" "" "$(on_host "$host" pgrep -l -u vitrail,vitrail-coordinator)"
  expect_writes "after the removal"

  before=$(data_of "$host")
  on_host "$host" 'echo key >/etc/vitrail/backup.key'
  same "$host: apt purge works" 0 "$(apt_on "$host" purge vitrail-agent vitrail-coordinator)"
  same "$host: /var/lib/vitrail has the same checksum" "$before" "$(data_of "$host")"
  same "$host: apt says that the data are kept" 3 "$(apt_said 'kept the data in /var/lib/vitrail')"
  same "$host: only the backup key is left in /etc/vitrail" backup.key "$(on_host "$host" ls -A /etc/vitrail)"
  stop_load

  step "the playbook brings $host back, and the others to its own version"
  play "$dir/reinstall.log" || die "the playbook failed after the purge"
  vtctl host undrain "$(address_of "$host")"
  check_rollout
  for other in "${hosts[@]}"; do
    same "$other: it has the playbook's version" "installed $version" "$(version_on "$other" vitrail-agent)"
    same "$other: its daemons run that version" "/usr/bin/vt-coordinator /usr/bin/vt-agent" "$(programs_on "$other")"
  done
  expect "$host: its router serves again" 3 sql "$host" "select count(*) from lab.visit"
}
