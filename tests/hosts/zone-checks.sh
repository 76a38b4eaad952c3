# shellcheck shell=bash
# zone-checks.sh - the part `zones` of `run`: the playbook with three zones, and then docs/operations/zones.md.
# shellcheck disable=SC2154 # `run` sets the variables that are not set here

of_cells() { vtctl cell list -o json | json "*($1 for cell in it)"; }

part_zones() {
  new_hosts 3
  write_inventory
  edit_inventory 's/zone1-10\(.\)/zone\1-10\1/'
  succeeds site
  write_client_configuration
  check_rollout
  check_sql
  expect "each zone has a tablet" "1 1 1" of_cells 'cell["tablets"]'
  expect "each zone has a coordinator" "[1] [2] [3]" of_cells 'cell["coordinators"]'
  expect "each zone can be lost" "[] [] []" of_cells 'cell["if_lost"]'

  step "a preferred zone, and a drain"
  vtctl replica-set set main --prefer-cell zone2
  vtctl cluster balance
  expect "the primary is in the preferred zone" "0 1 0" of_cells 'cell["primaries"]'
  vtctl cell drain zone2
  same "it has left the drained zone" 0 "$(of_cells 'cell["primaries"]' | cut -d' ' -f2)"
  vtctl cell undrain zone2
  expect "it acknowledges writes again" yes acknowledges zone2-102
  vtctl cluster balance
  expect "the primary is back" "0 1 0" of_cells 'cell["primaries"]'

  step "the primary's zone is lost"
  on_host h2 systemctl kill --signal=STOP vt-coordinator vt-mysqld vt-agent
  expect "writes go on" "" sql h1 "replace into lab.visit values ('later')"
  expect "no row is lost" 4 sql h3 "select count(*) from lab.visit"
  on_host h2 systemctl kill --signal=CONT vt-coordinator vt-mysqld vt-agent
  expect "one primary, two replicas again" "1 primary, 2 replica" tablets
  [ "$failed" = 0 ] || tell
}
