# What the verbs share: etcd by its JSON gateway, where numbers of 64 bits are texts.
# shellcheck shell=sh disable=SC2034
. /db/lib/sdk.sh
DATA=/data/etcd
PEER_URL="https://$DB_SELF_NAME:2380"

# post HOST PATH OPTION…: curl. The own member is `localhost`, and takes clear text there in every
# stage of TLS.
post() {
  case $1/$DB_TLS in
    localhost/* | */Disabled | */Allowed) set -- "$@" "http://$1:2379/v3/$2" ;;
    *) set -- "$@" --cacert "$DB_SECRETS/tls/ca.crt" "https://$1:2382/v3/$2" ;;
  esac
  shift 2
  curl -s "$@"
}

# status HOST SECONDS: what a member says of itself, without a password and without a quorum.
status() { post "$1" maintenance/status -m "$2" -d '{}'; }

# field NAME STATUS: a number of it. Much cheaper than jq, for verbs that are polled.
field() {
  rest=${2#*"\"$1\":"}
  rest=${rest#\"}
  printf %s "${rest%%[!0-9]*}"
}

# credentials USER VERSION: with that version of the secret of this name, or nothing. For a pipe:
# printf is the shell's own.
credentials() {
  password=$(cat "$DB_SECRETS/$1/$2") && printf '{"name": "%s", "password": "%s"}' "$1" "$password"
}

# takes HOST USER VERSION: whether that logs in. Sets `token`.
takes() {
  reply=$(credentials "$2" "$3" | post "$1" auth/authenticate -m 4 --data-binary @-) || :
  token=$(printf '%s' "$reply" | jq -r '.token // empty')
  [ -n "$token" ]
}
was_refused() { case $reply in *'invalid user ID or password'*) ;; *) false ;; esac }

# login HOST: as root, for `ask`. Only a member with a quorum answers, and it then knows all that
# was decided before. Amid a rotation that may be another password than this member's.
login() {
  for which in current next previous; do
    [ -e "$DB_SECRETS/root/$which" ] || continue
    ! takes "$1" root $which || return 0
    was_refused || break
  done
  return 1
}

# ask HOST PATH BODY: the answer, which may be an error.
ask() {
  printf 'header = "Authorization: %s"\n' "${token-}" | post "$1" "$2" -m 10 -K - -d "$3"
}

# login_elsewhere: sets `server`, through which members change. Learners and who is away refuse; the
# only member is asked itself.
login_elsewhere() {
  for server in $DB_VIA_NAME $DB_LEADER_NAME $(members | awk '$3 == "joined" { print $2 }'); do
    ! login "$server" || return 0
  done
  later "no other member takes a change of the membership" 3 otherMember
}

# listed HOST: ` ID NAME voter|learner|announced` of each member; who is announced never started.
listed() {
  answer=$(ask "$1" cluster/member/list '{}') || return 1
  printf '%s' "${answer:-null}" | jq -er '.members[] | " \(.ID) " +
    (.peerURLs[0] | ltrimstr("https://") | rtrimstr(":2380")) +
    if .isLearner | not then " voter" elif .name then " learner" else " announced" end'
}

# look HOST KEY: sets `id` and `state` of the member with this id or name; empty if there is none.
look() {
  list=$(listed "$1") || exit 31
  found=$(printf '%s\n' "$list" | grep -F " $2 ") || found=
  state=${found##* } id=${found# }
  id=${id%% *}
}

# declined ANSWER: etcd does not want it now, such as a change of members soon after another one.
declined() { later "etcd says: $(printf '%s' "$1" | jq -r '.error // .')"; }

# link_ WORK [PASSWORD]: has etcd do the work of a link's verb (link/etcdserver). Sets `said`.
link_() {
  [ "${DB_LINK_ROLE-}" ] || done_ false '{}'
  [ -S /run/db/link.sock ] || [ "$DB_LINK_ROLE" != Unlinked ] || done_ false '{}'
  [ -S /run/db/link.sock ] || fail 21 Unsupported "this build of etcd has no links"
  said=$(
    printf '{"id": "%s", "role": "%s", "epoch": %s, "serves": %s, "token": "%s", "password": %s}' \
      "$DB_LINK_ID" "$DB_LINK_ROLE" "$DB_LINK_EPOCH" "$DB_LINK_SERVES" "${DB_LINK_TOKEN-}" \
      "$(quote "${2-}")" |
      curl -s --fail-with-body -m 20 --unix-socket /run/db/link.sock --data-binary @- "localhost/$1"
  ) || later "${said:-etcd does not answer}" 1
}
