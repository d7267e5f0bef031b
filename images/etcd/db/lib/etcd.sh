# Shared helpers for the verbs. They use etcd's JSON gateway, which encodes 64-bit integers as
# strings.
# shellcheck shell=sh disable=SC2034
. /db/lib/sdk.sh
DATA=/data/etcd
PEER_URL="https://$DB_SELF_NAME:2380"
no_login="cannot log in to etcd as root: it has no quorum, or the password was changed manually"

# base_url HOST: sets `url`, and `ca` if it uses TLS. The local member is `localhost`, where it
# accepts plaintext in every TLS stage. wget would try only the IPv6 address of that name.
base_url() {
  case $1/$DB_TLS in
    localhost/*) url=http://127.0.0.1:2379 ca= ;;
    */Disabled | */Allowed) url=http://$1:2379 ca= ;;
    *) url=https://$1:2382 ca=$DB_SECRETS/tls/ca.crt ;;
  esac
}

# post HOST PATH OPTION…: calls the v3 API with curl.
post() {
  base_url "$1"
  url=$url/v3/$2
  shift 2
  curl -s ${ca:+--cacert "$ca"} "$@" "$url"
}

# raft_status HOST SECONDS [PATH]: sets `member_id` and `leader_id` (in hex, 0 without a leader),
# `term` and `commit`, or fails, with 7 if the port is closed. `pages` also has the response for
# PATH. The status API needs a login, which is impossible on a learner or without a quorum.
raft_status() {
  base_url "$1"
  seconds=$2 request_code=1
  set -- "$url/debug/vars" "$url/readyz/non_learner" ${3:+"$url/$3"}
  # wget needs a fraction of curl's CPU time, but has no CA option and drops the body of an error.
  # Its own timeout option crashes in Debian's build.
  if [ -z "$ca" ]; then
    pages=$(timeout "$seconds" busybox wget -q -O - "$@" 2> /dev/null) && request_code=0 ||
      request_code=$?
  fi
  case $request_code in
    0 | 124) ;;
    *) pages=$(curl -s --fail-early -m "$seconds" ${ca:+--cacert "$ca"} "$@") || request_code=$? ;;
  esac
  # Parse without subprocesses, to keep polls cheap.
  member_id= leader_id= previous=
  set -f
  IFS='
'
  for line in $pages; do
    case $line in '"raft.status": {'*) ;; *) continue ;; esac
    IFS='":,{'
    for word in $line; do
      case $previous in
        id) member_id=$word ;;
        lead) leader_id=$word ;;
        term) term=$word ;;
        commit) commit=$word ;;
      esac
      [ -z "$word" ] || previous=$word
    done
  done
  unset IFS
  set +f
  { [ "$member_id" ] && [ "$leader_id" ]; } || return $((request_code ? request_code : 1))
}

# decimal ID: converts a hex ID to the form that the v3 API uses.
decimal() { printf %u "0x$1"; }

# is_learner: whether the member of the last `raft_status` is a learner.
is_learner() { case $pages in *'non_learner failed'*) ;; *) false ;; esac }

is_leader() { raft_status localhost 3 && [ "$leader_id" = "$member_id" ]; }

# has_alarm ALARM OTHER: whether ALARM is active. etcd reports only one, so OTHER is excluded.
has_alarm() {
  page=$(curl -s -m 2 "localhost:2379/health?serializable=true&exclude=$2") || page=
  case $page in *"ALARM $1"*) ;; *) false ;; esac
}

# lacks_alarm ALARM OTHER: whether ALARM is inactive. Requests a retry if etcd does not respond.
lacks_alarm() {
  ! has_alarm "$@" || return 1
  [ -n "$page" ] || later "etcd on $DB_SELF_ID is not responding"
}

# field NAME JSON: prints a numeric field.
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
declined() { later "etcd rejected the request: $(printf '%s' "$1" | jq -r '.message // .')"; }

# read_status: sets `status` to the local member's status, which includes its size. Needs a login.
read_status() {
  status=$(ask localhost maintenance/status '{}') || later "etcd is not responding" 3 otherMember
  case $status in *'"dbSize"'*) ;; *) declined "$status" ;; esac
}

# require_room PURPOSE BYTES: fails unless the volume can hold a file of this size. etcd exits when
# the volume is full, and its WAL grows in 64 MB files.
require_room() {
  lacking=$(($2 + 134217728 - $(stat -f -c '%a * %S' $DATA)))
  [ $lacking -le 0 ] || fail 30 NoRoom \
    "the $1 needs $((lacking / 1048576 + 1))Mi more free space on $DB_SELF_ID. Expand the volume"
}

# disarm_quota_alarm: etcd rejects writes until the NOSPACE alarm is disarmed, even when it is below
# its quota again. A member that is still above its quota raises the alarm again.
# Sets `is_disarmed`.
disarm_quota_alarm() {
  is_disarmed=false
  ! lacks_alarm NOSPACE CORRUPT || return 0
  login localhost || later "$no_login"
  read_status
  [ "$(field dbSize "$status")" -lt "$(field dbSizeQuota "$status")" ] || return 0
  alarmed=$(alarmed_members localhost NOSPACE) || exit 31
  for id in $alarmed; do disarm localhost NOSPACE "$id"; done
  is_disarmed=true
}

# alarmed_members HOST ALARM: prints the IDs of the members with this alarm. 0 means that etcd could
# not identify a member. Needs a login.
alarmed_members() {
  alarms=$(ask "$1" maintenance/alarm '{"action": "GET"}') || return 1
  printf '%s' "$alarms" | jq -r --arg alarm "$2" 'if has("header") then . else error(.message) end
    | .alarms[]? | select(.alarm == $alarm).memberID // 0'
}

# disarm HOST ALARM ID: ends the verb with a retry unless etcd confirms the request.
disarm() {
  disarmed=$(ask "$1" maintenance/alarm \
    "{\"action\": \"DEACTIVATE\", \"memberID\": \"$3\", \"alarm\": \"$2\"}") || exit 31
  case $disarmed in *'"header"'*) ;; *) declined "$disarmed" ;; esac
}

# data_hash HOST: prints the revision and the checksum of a member's keys.
data_hash() {
  hash=$(ask "$1" maintenance/hashkv '{}') || return 1
  printf '%s' "${hash:-null}" | jq -er 'select(.hash) | "\(.header.revision) \(.hash)"'
}

# voters_agree HOST [ID]: whether all voting members except ID have the same keys. It is meaningful
# only during a CORRUPT alarm, when the keys cannot change.
voters_agree() {
  list=$(listed "$1") || exit 31
  voters=$(printf '%s\n' "$list" | awk -v id="${2-}" '$3 == "voter" && $1 "" != id { print $2 }')
  first_hash=
  for voter in $voters; do
    voter_hash=$(data_hash "$voter") || later "cannot compare the data of $voter with other members"
    [ "$voter_hash" = "${first_hash:=$voter_hash}" ] || return 1
  done
}

# disarm_removed_members HOST: a CORRUPT alarm blocks all writes, even after its member was removed.
# Disarms such alarms if the remaining members have the same data. Needs a login.
disarm_removed_members() {
  alarmed=$(alarmed_members "$1" CORRUPT) || exit 31
  for alarmed_id in $alarmed; do
    find_member "$1" "$alarmed_id"
    [ "$alarmed_id" = 0 ] || [ -n "$id" ] || ! voters_agree "$1" ||
      disarm "$1" CORRUPT "$alarmed_id"
  done
}
