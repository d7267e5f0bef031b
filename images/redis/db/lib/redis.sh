# Shared helpers for the verbs. Valkey also installs its programs under the names redis-*.
# shellcheck shell=sh disable=SC2034
. /db/lib/sdk.sh
command -v valkey-server > /dev/null && SERVER=Valkey || SERVER=Redis # for messages
DATA=/data/db
MAXMEMORY=/run/db/maxmemory # the applied value, which `promote` lifts briefly
KEPT=/data/meta/position    # epoch, position, and size and names of the files at the last `measure`
AOF=$DATA/appendonlydir
AOF_LINKS=/data/meta/aof # hard links to those files, which outlast a rewrite
RESUME=$DATA/resume      # exists if the engine was asked to write dump.rdb at its last stop
LOADING=/run/db/loading  # exists from a start until the engine has loaded its data
NO_LEADER='127.0.0.1 1'  # an unreachable leader address, which keeps Redis read-only
# Values of `bind`. A former leader refuses connections while the Service may still point at it.
OPEN='* -::*' CLOSED=127.0.0.1
LEADER_ADDRESS=/data/meta/leader-address # this member's address when it was last promoted
# Relay addresses. A read-only leader replicates from one to freeze its data or to mirror the peer.
STILL='127.0.0.1 6382' MIRROR='127.0.0.1 6383'
TUNNEL='-h 127.2.0.1 -p 7446' LINK_USER=backlot:link
NAMED=000000000000      # precedes the start position in a synthetic replication ID
ASIDE=/data/db.replaced # the data that the last seed replaced
# Port and options for other members. The local server is always reached through its Unix socket.
case ${DB_TLS-} in
  Preferred | Required) PORT=6380 CHANNEL="--tls --cacert $DB_SECRETS/tls/ca.crt" ;;
  *) PORT=6379 CHANNEL='' ;;
esac
NEWLINE='
'

# has_connection_error OUTPUT: whether redis-cli failed to connect or lost its connection. It can
# report that after any reply, and still exits with 0.
has_connection_error() {
  case $NEWLINE$1 in *"${NEWLINE}Error: "* | *"${NEWLINE}Could not connect"*) ;; *) false ;; esac
}

# redis HOST SECONDS COMMANDS: runs the commands, one per line, as admin and prints the replies.
# Fails on an error reply or a connection error. Fails without output on a timeout, or if redis-cli
# is killed. The HOST `peer` is the linked database.
redis() {
  user=admin file=admin/current
  case $1 in
    localhost) to='-s /run/db/redis.sock' ;;
    reserve) to='-s /run/db/reserve.sock' ;;
    peer) to=$TUNNEL user=$LINK_USER file=link/password ;;
    *) to="-h $1 -p $PORT $CHANNEL" ;;
  esac
  read -r password < "$DB_SECRETS/$file" || [ "$password" ]
  # If the password were an option, redis-cli would first fetch the documentation of all commands.
  # shellcheck disable=SC2086
  replies=$(printf 'AUTH %s %s\n%s\n' "$user" "$password" "$3" |
    timeout "$2" redis-cli $to --no-raw 2>&1) ||
    { [ $? -ne 124 ] && has_connection_error "$replies"; } || return 1
  case "$1 $replies" in
    # The login was rejected because of maxclients, so no command has run.
    'localhost Error: '* | 'localhost (error) ERR max number'*)
      redis reserve "$2" "$3"
      return
      ;;
  esac
  printf '%s\n' "${replies#OK?}"
  ! has_connection_error "$replies" || return 1
  case $replies in
    # Settings, key patterns and client names can contain this text too.
    *'(error)'*) ! printf '%s\n' "$replies" | grep -qE '^( *[0-9]+\) )*\(error\)' ;;
  esac
}

# read_state [HOST]: reads the INFO fields into variables of the same names. Also reads the data
# marker, a function library that is replicated and survives FLUSHALL, into these variables:
#   has_marker    yes, no, or empty if unknown
#   marker_epoch  the epoch of the leader that wrote the newest data
#   before        the number of bytes that the group had written before that epoch
#   foreign       name and epoch of a marker written by a linked peer; irrelevant to local elections
read_state() {
  mark=backlot_$DB_CLUSTER_UID has_marker=''
  # Replaces the hyphens without starting a process, because every poll runs this.
  while [ "$mark" != "${mark#*-}" ]; do mark=${mark%%-*}_${mark#*-}; done
  [ -n "${DB_LINK_ROLE-}" ] && marks='backlot_*' || marks=$mark
  text=$(redis "${1:-localhost}" 3 "INFO replication persistence memory clients
CONFIG GET bind
FUNCTION LIST LIBRARYNAME $marks WITHCODE") && has_marker=no
  parse_state
}

# parse_state: sets the variables of `read_state` from $text and $has_marker.
parse_state() {
  role='' master_host='' master_link_status='' master_sync_in_progress=0 marker_epoch=0 before=0
  foreign='' aof_current_size=0
  # `read` would make one system call per byte.
  IFS=$(printf '\n\r') && set -f
  for line in $text; do
    field=${line%%:*}
    case $field in
      *"return '"*)
        quoted=${line#*"return '"} && quoted=${quoted%%"'"*}
        has_marker=yes marker_epoch=${quoted% *} before=${quoted#* }
        quoted=${line#*"('"} && quoted=${quoted%%"'"*}
        [ "$quoted" = "$mark" ] || foreign=$quoted:$marker_epoch marker_epoch=0
        ;;
      '' | *[!a-z0-9_]*) ;;
      *) eval "$field=\${line#*:}" ;;
    esac
  done
  unset IFS && set +f
  [ -n "$role" ]
}

# require_state: like `read_state`, but requests a retry if any reply is missing.
require_state() {
  read_state && ! has_connection_error "$text" ||
    later "$SERVER on $DB_SELF_ID is not responding." 1
}

# is_closed: whether the engine refused network connections at the last `read_state`.
is_closed() { case $text in *"2) \"$CLOSED\""*) ;; *) false ;; esac }

# open_ports: lets a member that leads again accept connections without further delay.
open_ports() {
  ! is_closed || reply=$(redis localhost 5 "CONFIG SET bind \"$OPEN\"") ||
    later "$SERVER cannot open its ports: $reply" 1
}

# is_relayed: whether this member is a read-only leader that replicates from the relay.
is_relayed() { case "$master_host ${master_port-}" in "$STILL" | "$MIRROR") ;; *) false ;; esac }

# leave_relay: disconnects a read-only leader from the relay, and aborts any running full resync.
leave_relay() {
  is_relayed || return 0
  reply=$(redis localhost 5 "REPLICAOF $NO_LEADER") ||
    later "$SERVER cannot stop replicating from the linked Database: $reply" 1
  require_state
}

# aof_is_stale: whether the append-only files predate the last full resync. Redis rewrites them in
# the background.
aof_is_stale() {
  [ "$aof_enabled $aof_rewrite_scheduled" != '1 0' ] ||
    [ -e $DATA/appendonlydir/temp-appendonly.aof.incr ]
}

# has_replicated_offset: whether master_repl_offset is an offset in a leader's stream. After a start
# from the append-only files it is 0 or, in Redis, an estimate that members cannot compare.
has_replicated_offset() {
  [ "$role" = master ] || [ "$repl_backlog_active" = 1 ] ||
    [ "$slave_repl_offset" = "$master_repl_offset" ]
}

# measure: sets `position`, the number of bytes that the group had written up to this member's
# newest data, or empty if unknown. The exact offset does not survive a restart. So the last
# measurement is saved, and the growth of the files since then is added. The result is approximate,
# but the difference between two members is the data that one has not received.
measure() {
  position='' kept_epoch='' kept=0 size=0 measured=''
  if [ -z "$has_marker" ] || [ "$loading" != 0 ] || [ "$master_sync_in_progress" != 0 ]; then
    return 0
  fi
  position=0
  [ "$has_marker" = yes ] || return 0
  position=$((before > 0 ? before : 0))
  ! has_replicated_offset || position=$((before + master_repl_offset))
  [ ! -s $KEPT ] || read -r kept_epoch kept size measured < $KEPT
  if [ -n "${DB_LINK_ROLE-}" ] && [ "$repl_backlog_active" = 1 ]; then
    for named in "$master_replid2" "$master_replid"; do
      named=${named#????????????}
      case $named in "$NAMED"*[!0]*) position=$((0x$named > position ? 0x$named : position)) ;; esac
    done
  elif [ "$role $repl_backlog_active $kept_epoch" = "slave 0 ${foreign:-$marker_epoch}" ]; then
    grown=$(size_without_rewrite) || grown=$aof_current_size
    kept=$((grown > size ? kept + grown - size : kept))
    position=$((kept > position ? kept : position))
  fi
  aof_names=''
  for aof in "$AOF"/appendonly.aof.[0-9]*; do aof_names="$aof_names ${aof##*/}"; done
  now="${foreign:-$marker_epoch} $position $aof_current_size$aof_names"
  # A full volume or a concurrent call must not prevent reporting the role.
  [ "$now" = "$kept_epoch $kept $size $measured" ] || aof_is_stale || has_rewrite_just_ended ||
    record_position 2> /dev/null || :
}

# has_rewrite_just_ended: whether aof_current_size may be that of files which a rewrite has replaced
# since `read_state`. Recording it with the new files would count them as writes after a crash.
has_rewrite_just_ended() {
  set -- "$DATA"/temp-rewriteaof-*
  [ "$aof_rewrite_in_progress" = 1 ] && [ ! -e "$1" ]
}

# record_position: writes $now to $KEPT, and keeps links to exactly the files that it names.
# shellcheck disable=SC3013
record_position() {
  for aof in $aof_names; do
    [ "$AOF/$aof" -ef "$AOF_LINKS/$aof" ] ||
      { mkdir -p $AOF_LINKS && ln -f "$AOF/$aof" $AOF_LINKS; }
  done
  echo "$now" > $KEPT.new && mv $KEPT.new $KEPT
  for aof in "$AOF_LINKS"/*; do [ -e "$AOF/${aof##*/}" ] || rm -f "$aof"; done
}

# size_without_rewrite: the size of the measured files plus that of later incremental files.
# Fails if there was no rewrite.
size_without_rewrite() {
  [ ! -e "$AOF/${measured%% *}" ] || return
  set --
  for aof in $measured; do set -- "$@" "$AOF_LINKS/$aof"; done
  for aof in "$AOF"/appendonly.aof.*.incr.aof; do
    case " $measured " in *" ${aof##*/} "*) ;; *) set -- "$@" "$aof" ;; esac
  done
  sizes=$(stat --printf '%s + ' "$@" 2> /dev/null) && echo $((${sizes}0))
}

# lead EPOCH BEFORE COMMAND: makes Redis writable, writes the data marker, and runs the command.
lead() {
  # Redis would reject the marker without replicas or at maxmemory. Only one marker may exist.
  redis localhost 10 "CONFIG SET min-replicas-to-write 0 maxmemory 0
CLIENT UNPAUSE
REPLICAOF NO ONE${foreign:+
MULTI
FUNCTION DELETE ${foreign%:*}}
FUNCTION LOAD REPLACE \"#!lua name=$mark\\nredis.register_function('$mark', \
function() return '$1 $2' end)\"${foreign:+
EXEC}
$3"
}

# role_is CHANGED: ends the verb with the member's role and position.
role_is() {
  measure
  is='"role": "follower", "writable": false'
  [ "$role" = slave ] || is="\"role\": \"leader\", \"writable\": true, \"term\": $marker_epoch"
  [ -z "$position" ] ||
    is="$is, \"position\": {\"offset\": $position, \"history\": \"$master_replid\"}"
  done_ "$1" "{$is}"
}

# count: sets `joined`, the number of members in the group, and `needed`, the number of replicas
# that the leader requires for writes. With the leader they form a majority, so one of them votes in
# every election. This applies from three members, because two could not tolerate a failure.
count() {
  joined=$(members | grep -c ' joined$') || :
  needed=$((joined > 2 && DB_PLAN_TARGET > 2 ? joined / 2 : 0))
}

# expect_followers: records for db/lib/connections how many members need to connect to a leader,
# and how many of them writes depend on from then on. Call `count` first.
expect_followers() {
  echo "$(($(members | grep -vc ' leaving$') - 1)) $needed" > /run/db/followers.new
  mv /run/db/followers.new /run/db/followers
}

# lock_memory_limit: excludes other changes of maxmemory until this process exits.
lock_memory_limit() { exec 9> /run/db/maxmemory.lock && flock 9; }

# required_copies: the number of followers without which the engine currently rejects writes.
# Fails without output if the engine does not report it.
required_copies() {
  redis localhost 3 'CONFIG GET min-replicas-to-write' |
    awk -F '"' '/^2\)/ { print $2; found = 1 } END { exit !found }'
}

# listener_settings: the port and TLS settings, one per line.
listener_settings() {
  [ "$DB_TLS" = Disabled ] || printf 'tls-%s-file %s\n' cert "$DB_SECRETS/tls/server.pem" \
    key "$DB_SECRETS/tls/server.pem" ca-cert "$DB_SECRETS/tls/ca.crt"
  [ "$DB_TLS" = Disabled ] && echo tls-port 0 || echo tls-port 6380
  [ "$DB_TLS" = Required ] && echo port 0 || echo port 6379
  [ $PORT = 6380 ] && echo tls-replication yes || echo tls-replication no
}

# exporter_passwords PASSWORD: the exporter's password file. Newer versions include the username in
# the address that they look up.
exporter_passwords() {
  printf '{"unix:///run/db/redis.sock": "%s", "unix://metrics@/run/db/redis.sock": "%s"}\n' \
    "$1" "$1"
}

# hashes DIRECTORY: the ACL rules that accept each password in the directory.
hashes() { sha256sum "$DB_SECRETS/$1"/* | sed 's/^/#/; s/ .*//' | tr '\n' ' '; }

# accounts: the name and ACL rules of each retained account. Only `app` may run commands that affect
# all keys or expose other users' data. No pattern may follow `~*` or `&*`.
accounts() {
  grep '^[^ ]* keep' "$DB_ACCOUNTS" | while read -r name _ grants; do
    echo "$grants" | awk -v user="$name on $(hashes "account.$name")" '{
      for (i = 1; i <= NF; i++)
        if ($i == "Write:channels:*") all = " &*"
        else if (sub(/^Read:keys:/, "%R~", $i) || sub(/^Write:keys:/, "%RW~", $i) ||
          sub(/^Write:channels:/, "\\&", $i)) rules = rules " " $i
      print user "resetchannels" rules all " +@all -@admin -@dangerous +info -function -memory" \
        " -pubsub -randomkey -scan -client|tracking -script +script|exists +script|load" \
        (rules ~ /%RW~/ ? "" : " -@scripting") }'
  done
}

# app_rules: the ACL rules of the binding's user. It may run all commands except those that change
# members, roles, settings, accounts or the data marker. CONFIG GET would reveal the replication
# password, and crafted RESTORE payloads have repeatedly allowed code execution.
app_rules() {
  [ $SERVER = Valkey ] && command_log=' +commandlog' || command_log=''
  echo "$(hashes app)~* &* +@all -@admin +client|list +lastsave +latency +role +slowlog" \
    "-migrate -restore -restore-asking -function +function|kill +function|list" \
    "+function|stats$command_log"
}

# built_in_rules NAME: the ACL rules of a built-in user other than `default`.
built_in_rules() {
  case $1 in
    admin) echo "on $(hashes admin)~* &* +@all" ;;
    app) echo "on $(app_rules)" ;;
    metrics)
      echo "on $(hashes metrics)resetkeys resetchannels -@all +info +ping +client|setname" \
        "+latency +slowlog|get +slowlog|len"
      ;;
    replication)
      echo "on $(hashes replication)resetkeys resetchannels -@all +psync +replconf +ping"
      ;;
  esac
}
