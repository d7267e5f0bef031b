# shellcheck shell=sh
# Helpers for the engine-specific tests (test/extra). A test's arguments are the members' containers,
# the leader first. Killed containers are restarted. The agents keep running, so they may revert
# what a test changes.

fail() {
  echo "$*" >&2
  exit 1
}
same() { [ "$1" = "$2" ] || fail "expected $2, got $1"; }
# on MEMBER COMMAND…: runs COMMAND in the member's container, as the engine's user.
on() { "$ENGINE" exec --interactive "$@"; }
# name MEMBER: prints the member's ID.
name() { on "$1" printenv BACKLOT_MEMBER; }
# call MEMBER VERB [KEY=VALUE…]: calls the verb as the agent would, and prints the response. KEY is
# a path in the request, and VALUE is JSON or a string.
call() {
  member=$1 verb=$2
  shift 2
  on "$member" /backlot/agent/backlot-agent call "$verb" --changing "$@" < /dev/null
}
# expect JQ MEMBER VERB [KEY=VALUE…]: fails unless JQ is true for `exit` and the result's fields.
expect() {
  condition=$1
  shift
  last_output=$(call "$@") || fail "$*: cannot be called"
  printf '%s\n' "$last_output" | jq -e ". + .result | $condition" > /dev/null || fail "$*: expected $condition, got $last_output"
}
# within SECONDS COMMAND…: retries COMMAND until it succeeds.
within() {
  end=$(($(date +%s) + $1))
  shift
  until last_output=$("$@" 2>&1); do
    [ "$(date +%s)" -lt "$end" ] || fail "$last_output"
    sleep 0.5
  done
}
# reports_minimum_memory MEMBER MIB CONFIG: checks that `health` reports MIB as the lowest memory
# limit for the settings CONFIG, and that `render` accepts no less. Without the settings, `health`
# must report a lower limit, because the operator keeps the last value if there is none.
reports_minimum_memory() {
  minimum_bytes=$(($2 * 1048576))
  expect ".output.minimumMemoryBytes == $minimum_bytes" "$1" health "config=$3"
  expect '.exit == "done"' "$1" render "config=$3" "resources.memoryBytes=$minimum_bytes"
  expect '.exit == "invalid"' "$1" render "config=$3" "resources.memoryBytes=$((minimum_bytes - 1))"
  expect ".output.minimumMemoryBytes | . > 0 and . < $minimum_bytes" "$1" health 'config={}'
}
# damaged MEMBER FILES: checks that the engine does not start without FILES, and recovers with them.
damaged() {
  on "$1" sh -c "mkdir /data/aside && mv $2 /data/aside"
  "$ENGINE" kill "$1" > /dev/null
  within 120 expect '.output.state=="unreadable"' "$1" prepare
  on "$1" sh -c "mv /data/aside/* ${2%/*} && rmdir /data/aside"
  "$ENGINE" kill "$1" > /dev/null
  within 300 expect .output.ready "$1" health
}
