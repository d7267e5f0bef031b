# What the verbs share.
# shellcheck shell=sh disable=SC2034
. /db/lib/sdk.sh
DATA=/data/db
KEPT=/data/meta/position # epoch, position, and size and names of the files at the last `measure`
AOF=$DATA/appendonlydir
AOF_LINKS=/data/meta/aof # hard links to those files, which outlast a rewrite
RESUME=$DATA/resume      # exists if the engine was asked to write dump.rdb at its last stop
LOADING=/run/db/loading  # exists from a start until the engine has loaded its data
NOBODY='127.0.0.1 1'     # a leader that never answers: its follower takes no writes
# Values of `bind`. A former leader refuses connections while the Service may still point at it.
OPEN='* -::*' CLOSED=127.0.0.1
LEADER_ADDRESS=/data/meta/leader-address # this member's address when it was last promoted
# Of a link. Who leads without writes follows the relay: to stand still, or to get the peer's data.
STILL='127.0.0.1 6382' MIRROR='127.0.0.1 6383'
TUNNEL='-h 127.2.0.1 -p 7446' LINK_USER=backlot:link
NAMED=000000000000      # in the name of a history, before the position at which it begins
ASIDE=/data/db.replaced # what the last seed has replaced
# How other members are reached. The own engine has a socket, whatever becomes of its ports.
case ${DB_TLS-} in
  Preferred | Required) PORT=6380 CHANNEL="--tls --cacert $DB_SECRETS/tls/ca.crt" ;;
  *) PORT=6379 CHANNEL='' ;;
esac

# redis HOST SECONDS COMMANDS: sends them as the administrator, one a line, and prints the replies.
# Fails if one is an error; prints nothing if they take too long. HOST `peer` is that of the link.
redis() {
  user=admin file=admin/current
  case $1 in
    localhost) to='-s /run/db/redis.sock' ;;
    reserve) to='-s /run/db/reserve.sock' ;;
    peer) to=$TUNNEL user=$LINK_USER file=link/password ;;
    *) to="-h $1 -p $PORT $CHANNEL" ;;
  esac
  read -r password < "$DB_SECRETS/$file" || [ "$password" ]
  # With the password as an option, redis-cli would ask for the help of all commands first.
  # shellcheck disable=SC2086
  replies=$(printf 'AUTH %s %s\n%s\n' "$user" "$password" "$3" |
    timeout "$2" redis-cli $to --no-raw 2>&1) || [ $? -ne 124 ] || return
  case "$1 $replies" in
    # The login was turned away, so no command has run: maxclients is reached.
    'localhost Error: '* | 'localhost (error) ERR max number'*)
      redis reserve "$2" "$3"
      return
      ;;
  esac
  printf '%s\n' "${replies#OK?}"
  case $replies in *'(error)'* | 'Could not connect'* | 'Error: '*) return 1 ;; esac
}

# look [HOST]: reads an engine's state into variables named like the fields of INFO, and the mark of
# its data, a function library that every copy has and FLUSHALL leaves: `held` is yes, no, or empty
# if the engine does not say; `marked` is the epoch of the leader that wrote the newest data, and
# `before` how many bytes the group had written before it. With a link the mark may be the peer's:
# then `foreign` is its name and epoch, which says nothing about elections here.
look() {
  mark=backlot_$(echo "$DB_CLUSTER_UID" | tr - _) held=''
  [ -n "${DB_LINK_ROLE-}" ] && marks='backlot_*' || marks=$mark
  text=$(redis "${1:-localhost}" 3 "INFO replication persistence memory clients
CONFIG GET bind
FUNCTION LIST LIBRARYNAME $marks WITHCODE") && held=no
  parse_state
}

# parse_state: sets the variables of `look` from $text and $held.
parse_state() {
  role='' master_host='' master_link_status='' master_sync_in_progress=0 marked=0 before=0
  foreign='' aof_current_size=0
  # `read` would ask for every byte by itself.
  IFS=$(printf '\n\r') && set -f
  for line in $text; do
    field=${line%%:*}
    case $field in
      *"return '"*)
        said=${line#*"return '"} && said=${said%%"'"*}
        held=yes marked=${said% *} before=${said#* }
        said=${line#*"('"} && said=${said%%"'"*}
        [ "$said" = "$mark" ] || foreign=$said:$marked marked=0
        ;;
      *'function() return 1 end'*) held=yes ;; # of an image whose members did not elect
      '' | *[!a-z0-9_]*) ;;
      *) eval "$field=\${line#*:}" ;;
    esac
  done
  unset IFS && set +f
  [ -n "$role" ]
}

# must_look: as `look`, for verbs that cannot go on without an answer.
must_look() { look || later "The engine of $DB_SELF_ID does not answer." 1; }

# is_closed: whether the engine refused network connections at the last `look`.
is_closed() { case $text in *"2) \"$CLOSED\""*) ;; *) false ;; esac }

# open_ports: lets a member that leads again accept connections without further delay.
open_ports() {
  ! is_closed || said=$(redis localhost 5 "CONFIG SET bind \"$OPEN\"") ||
    later "Redis cannot open its ports: $said" 1
}

# is_relayed: whether it leads without taking writes.
is_relayed() { case "$master_host ${master_port-}" in "$STILL" | "$MIRROR") ;; *) false ;; esac }

# leave_relay: makes the data of such a leader final, and ends a copy that is on its way.
leave_relay() {
  is_relayed || return 0
  said=$(redis localhost 5 "REPLICAOF $NOBODY") || later "The engine stays a mirror: $said" 1
  must_look
}

# are_old: whether the files are still those of before a copy; they are written in the background.
are_old() {
  [ "$aof_enabled $aof_rewrite_scheduled" != '1 0' ] ||
    [ -e $DATA/appendonlydir/temp-appendonly.aof.incr ]
}

# measure: sets `position`, how many bytes the group had written when it wrote the newest of this
# member's data; empty if that is not known. An engine counts from 0 after every start, and writes
# nothing of it down. So what was measured last is kept, and what the files have grown by since is
# added: not exact, but two members differ by what one had not received.
measure() {
  position='' kept_epoch='' kept=0 size=0 measured=''
  if [ -z "$held" ] || [ "$loading" != 0 ] || [ "$master_sync_in_progress" != 0 ]; then return 0; fi
  position=0
  [ "$held" = yes ] || return 0
  position=$((before + master_repl_offset))
  [ ! -s $KEPT ] || read -r kept_epoch kept size measured < $KEPT
  if [ -n "${DB_LINK_ROLE-}" ] && [ "$master_repl_offset $repl_backlog_active" = '0 1' ]; then
    for named in "$master_replid2" "$master_replid"; do
      named=${named#????????????}
      case $named in "$NAMED"*[!0]*) position=$((0x$named)) ;; esac
    done
  elif [ "$role $master_repl_offset $kept_epoch" = "slave 0 ${foreign:-$marked}" ]; then
    grown=$(size_without_rewrite) || grown=$aof_current_size
    kept=$((grown > size ? kept + grown - size : kept))
    position=$((kept > position ? kept : position))
  fi
  aof_names=''
  for aof in "$AOF"/appendonly.aof.[0-9]*; do aof_names="$aof_names ${aof##*/}"; done
  now="${foreign:-$marked} $position $aof_current_size$aof_names"
  # A full volume, or another call that was faster, must not keep the role from being known.
  [ "$now" = "$kept_epoch $kept $size $measured" ] || are_old || record_position 2> /dev/null || :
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

# lead EPOCH BEFORE COMMAND: lets the engine take writes, marks its data, and does the command.
lead() {
  # Without copies, or with its memory full, the engine would refuse the mark. Data has only one.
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
  [ "$role" = slave ] || is="\"role\": \"leader\", \"writable\": true, \"term\": $marked"
  [ -z "$position" ] ||
    is="$is, \"position\": {\"offset\": $position, \"history\": \"$master_replid\"}"
  done_ "$1" "{$is}"
}

# count: sets `joined`, the number of members in the group, and `needed`, the copies without which
# the leader takes no writes: with it a majority, of which one votes in every election. Two members
# could not lose one otherwise, so it starts with three.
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
required_copies() {
  redis localhost 3 'CONFIG GET min-replicas-to-write' |
    awk -F '"' '/^2\)/ { copies = $2 } END { print copies + 0 }'
}

# buffers: the limit for what followers have not taken yet, which is kept outside of maxmemory. Cut
# off there, a copy would begin anew, for ever under many writes.
buffers() {
  buffer=$((DB_MEMORY_BYTES > 0 ? (DB_MEMORY_BYTES - 33554432) / 4 : 268435456))
  echo "replica $buffer $((buffer / 2)) 60"
}

# doors: the settings of ports and TLS, one a line.
doors() {
  [ "$DB_TLS" = Disabled ] || printf 'tls-%s-file %s\n' cert "$DB_SECRETS/tls/server.pem" \
    key "$DB_SECRETS/tls/server.pem" ca-cert "$DB_SECRETS/tls/ca.crt"
  [ "$DB_TLS" = Disabled ] && echo tls-port 0 || echo tls-port 6380
  [ "$DB_TLS" = Required ] && echo port 0 || echo port 6379
  [ $PORT = 6380 ] && echo tls-replication yes || echo tls-replication no
}

# hashes DIRECTORY: the rules that let a user in with each password that lies there.
hashes() { sha256sum "$DB_SECRETS/$1"/* | sed 's/^/#/; s/ .*//' | tr '\n' ' '; }

# accounts: name and rules of each that is kept. Commands that are about all keys, or tell of
# others, are for `app` only. Nothing may follow `~*` or `&*`.
accounts() {
  grep '^[^ ]* keep' "$DB_ACCOUNTS" | while read -r name _ grants; do
    echo "$grants" | awk -v user="$name on $(hashes "account.$name")" '{
      for (i = 1; i <= NF; i++)
        if ($i == "Write:channels:*") all = " &*"
        else if (sub(/^Read:keys:/, "%R~", $i) || sub(/^Write:keys:/, "%RW~", $i) ||
          sub(/^Write:channels:/, "\\&", $i)) rules = rules " " $i
      print user "resetchannels" rules all " +@all -@admin -@dangerous +info -function -memory" \
        " -pubsub -randomkey -scan -client|tracking -script|debug -script|flush -script|kill" \
        (rules ~ /%RW~/ ? "" : " -@scripting") }'
  done
}

# settings [APPLY]: `key "value"` of each, as the engine takes them. What a member cannot work with
# is lowered or raised: refused at a start, it would cost a member that was well.
settings() {
  awk -F '\t' -v only="${1-}" -v room=$((DB_MEMORY_BYTES > 0 ? DB_MEMORY_BYTES - 33554432 : 0)) '
    function least(value) { if ($4 + 0 && $4 + 0 < value) $4 = value }
    function most(bytes) { if (bytes && $4 + 0 > bytes) $4 = sprintf("%.0f", bytes) }
    NF < 4 { $4 = $1 == "maxmemory" ? sprintf("%.0f", room / 2) : 0 }
    $1 == "maxclients" { least(100) } # members and their polls are some of them
    $1 == "maxmemory" { least(8388608); most(room * 3 / 4); memory = $4 }
    $1 == "repl-backlog-size" { least(1048576); most(memory / 4) } # part of maxmemory, see above
    $3 == "boolean" { $4 = $4 == "true" ? "yes" : "no" }
    !only || $2 == only { gsub(/["\\]/, "", $4); print $1 " \"" $4 "\"" }' "$DB_SETTINGS"
}
