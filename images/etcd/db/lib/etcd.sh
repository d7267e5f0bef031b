# Shared helpers for the verbs. They use etcd's JSON gateway, which encodes 64-bit integers as
# strings.
# shellcheck shell=sh disable=SC2034
. /db/lib/sdk.sh
DATA=/data/etcd
PEER_URL="https://$DB_SELF_NAME:2380"

# post HOST PATH OPTION…: sends a request with curl. The local member is `localhost`, where it
# accepts plaintext in every TLS stage.
post() {
  case $1/$DB_TLS in
    localhost/* | */Disabled | */Allowed) set -- "$@" "http://$1:2379/v3/$2" ;;
    *) set -- "$@" --cacert "$DB_SECRETS/tls/ca.crt" "https://$1:2382/v3/$2" ;;
  esac
  shift 2
  curl -s "$@"
}

# status HOST SECONDS: prints a member's status. Requires neither a password nor a quorum.
status() { post "$1" maintenance/status -m "$2" -d '{}'; }

# field NAME STATUS: prints a numeric field. Much cheaper than jq, for verbs that are polled.
field() {
  rest=${2#*"\"$1\":"}
  rest=${rest#\"}
  printf %s "${rest%%[!0-9]*}"
}

# credentials USER VERSION: prints a login request with that version of the user's secret, or
# nothing. printf is a shell builtin, so piping the output keeps the password off command lines.
credentials() {
  password=$(cat "$DB_SECRETS/$1/$2") && printf '{"name": "%s", "password": "%s"}' "$1" "$password"
}

# authenticate HOST USER VERSION: succeeds if the login is accepted. Sets `token`.
authenticate() {
  reply=$(credentials "$2" "$3" | post "$1" auth/authenticate -m 4 --data-binary @-) || :
  token=$(printf '%s' "$reply" | jq -r '.token // empty')
  [ -n "$token" ]
}
was_refused() { case $reply in *'invalid user ID or password'*) ;; *) false ;; esac }

# login HOST: logs in as root, for `ask`. Succeeds only on a member that has a quorum and has
# applied all earlier commits. During a rotation, the valid password may not be this member's
# current one.
login() {
  for which in current next previous; do
    [ -e "$DB_SECRETS/root/$which" ] || continue
    ! authenticate "$1" root $which || return 0
    was_refused || break
  done
  return 1
}

# ask HOST PATH BODY: prints the response, which may be an error.
ask() {
  printf 'header = "Authorization: %s"\n' "${token-}" | post "$1" "$2" -m 10 -K - -d "$3"
}

# login_elsewhere: sets `server` to a member that accepts membership changes. Learners and
# unreachable members are skipped. A single member uses itself.
login_elsewhere() {
  for server in $DB_VIA_NAME $DB_LEADER_NAME $(members | awk '$3 == "joined" { print $2 }'); do
    ! login "$server" || return 0
  done
  later "no other member is available to accept a membership change" 3 otherMember
}

# listed HOST: prints ` ID NAME voter|learner|announced` for each member. An announced member was
# added but has never started.
listed() {
  answer=$(ask "$1" cluster/member/list '{}') || return 1
  printf '%s' "${answer:-null}" | jq -er '.members[] | " \(.ID) " +
    (.peerURLs[0] | ltrimstr("https://") | rtrimstr(":2380")) +
    if .isLearner | not then " voter" elif .name then " learner" else " announced" end'
}

# find_member HOST KEY: sets `id` and `state` of the member with this ID or name; empty if none.
find_member() {
  list=$(listed "$1") || exit 31
  found=$(printf '%s\n' "$list" | grep -F " $2 ") || found=
  state=${found##* } id=${found# }
  id=${id%% *}
}

# declined RESPONSE: retries a rejected request, such as a membership change soon after another.
declined() { later "etcd rejected the request: $(printf '%s' "$1" | jq -r '.error // .')"; }

# link_ ACTION [PASSWORD]: runs a link verb inside etcd (link/etcdserver). Sets `response`.
link_() {
  [ "${DB_LINK_ROLE-}" ] || done_ false '{}'
  [ -S /run/db/link.sock ] || [ "$DB_LINK_ROLE" != Unlinked ] || done_ false '{}'
  [ -S /run/db/link.sock ] || fail 21 Unsupported "this etcd build does not support DatabaseLinks"
  response=$(
    printf '{"id": "%s", "role": "%s", "epoch": %s, "serves": %s, "token": "%s", "password": %s}' \
      "$DB_LINK_ID" "$DB_LINK_ROLE" "$DB_LINK_EPOCH" "$DB_LINK_SERVES" "${DB_LINK_TOKEN-}" \
      "$(quote "${2-}")" |
      curl -s --fail-with-body -m 20 --unix-socket /run/db/link.sock --data-binary @- "localhost/$1"
  ) || later "${response:-etcd is not responding}" 1
}
