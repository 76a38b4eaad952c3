# shellcheck shell=bash
# playbooks.sh - runs playbooks for the parts of `run`, and checks how they end.
# shellcheck disable=SC2154 # `run` sets the variables that are not set here

book_log=$dir/book.log

edit_inventory() { sed -i "$@" "$dir/inventory/hosts"; }

# book NAME [ARGUMENT...]: runs that playbook, with its output in $book_log, and prints its exit code.
book() {
  local status=0 began=$SECONDS
  playbook=$repository/ansible/$1.yml play "$book_log" "${@:2}" >/dev/null || status=$?
  cat "$book_log" >>"$dir/books.log"
  echo "     $*: exit code $status after $((SECONDS - began)) s" >&3
  echo "$status"
}
book_said() { grep -q -- "$1" "$book_log" && echo yes; }
changed_in_book() { changes "$book_log" | tr ' ' '\n' | awk '{ sum += $1 } END { print sum }'; }

# succeeds NAME [ARGUMENT...]: the later checks depend on it, so a failure ends the test.
succeeds() {
  local status
  status=$(book "$@")
  same "$* succeeds" 0 "$status"
  [ "$status" = 0 ] || { tail -n 30 "$book_log"; die "$1.yml has failed"; }
}

changes_nothing() {
  succeeds "$@"
  same "$* changes nothing" 0 "$(changed_in_book)"
}

# refuses WORDS NAME [ARGUMENT...]
refuses() { same "${*:2} is refused with '$1'" "2 yes" "$(book "${@:2}") $(book_said "$1")"; }

# What a playbook could change: files and processes of the hosts that run, the certificates, and the topology.
everything() {
  local host
  for host in $(hosts_there); do
    ! is_up "$host" || on_host "$host" "find /etc/vitrail /etc/systemd/system /var/cache/vitrail /opt -maxdepth 3 -printf '%p %C@\n' 2>&1
      systemctl show --property=MainPID vt-coordinator vt-mysqld vt-agent"
  done
  find "$dir/inventory" -name '*.pem' -printf '%p %C@\n' -o -name '*.topology' -print
  vtctl tablet list -o json | json '[(tablet["alias"], tablet["drained"]) for tablet in it]'
  vtctl coordinator list -o json | json '[(member["id"], member["part"]) for member in it["members"]]'
}

# previews NAME [ARGUMENT...]: check mode, where the playbook has work to do.
previews() {
  local before
  before=$(everything)
  succeeds "$@" --check --diff
  same "$1 --check leaves everything as it was" "" "$(diff <(echo "$before") <(everything))"
}

tasks_since() { awk -v name="$1" '/^TASK/ && (count || index($0, name)) { count++ } END { print count + 0 }' "$dir/killed.log"; }

# killed TASK LATER NAME [ARGUMENT...]: kills the playbook when it is LATER tasks past the first whose name contains TASK. Ansible's
# workers leave their process group, so all run in a cgroup. What it has started on the hosts goes on.
killed() {
  local pid group=$cgroup2/$lab/controller
  : >"$dir/killed.log"
  mkdir -p "$group"
  (
    echo "$BASHPID" >"$group/cgroup.procs"
    ANSIBLE_DISPLAY_SKIPPED_HOSTS=true playbook=$repository/ansible/$3.yml play "$dir/killed.log" "${@:4}"
  ) >/dev/null 8>&- 3>&- &
  pid=$!
  while kill -0 "$pid" 2>/dev/null && [ "$(tasks_since "$1")" -le "$2" ]; do sleep 0.2; done
  sleep "0.$((RANDOM % 10))"
  { echo 1 >"$group/cgroup.kill" && wait "$pid"; } 2>/dev/null || true
  same "$3.yml is killed in $(grep '^TASK' "$dir/killed.log" | tail -n 1 | sed 's/ \**$//')" "" "$(grep -E '^(PLAY RECAP|fatal)' "$dir/killed.log")"
}
