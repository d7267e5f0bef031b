# What the verbs share. Secrets go from file to file, never through arguments or the environment.
# shellcheck shell=sh disable=SC2034
set -eu
umask 077
. /db/lib/sdk.sh
# Time-outs and libraries that users set are for their own sessions.
USERS='-c idle_session_timeout=0 -c local_preload_libraries='
export PGCONNECT_TIMEOUT=2 PGOPTIONS="-c lock_timeout=0 $USERS \
-c statement_timeout=$((DB_DEADLINE_SECONDS * 1000 - 500))"

# sql [-v NAME=VALUE…]: runs standard input. What comes from elsewhere gets into it as variables.
sql() { psql -XAtq -v ON_ERROR_STOP=1 "$@"; }

# After a mask: dead rows have the values still, and statistics quote them, also of an empty table.
# No mask reaches other databases than `app`, so the copy does without them.
OTHERS="from pg_database where datname not in ('app', 'postgres', 'template0', 'template1')"
forget_values() {
  echo "select format('alter database %I is_template false', datname),
    format('drop database %I', datname) $OTHERS \\gexec" | sql || return
  sql -d app -c 'set role none; set search_path = pg_catalog' -c 'vacuum full' \
    -c 'delete from pg_statistic; delete from pg_statistic_ext_data' -c analyze
}

# A link's role, which no Account can be named like; and its slot, which no member can.
LINK_USER=backlot-link LINK_SLOT=backlot_link
# writes: whether the link, if any, lets clients write. serves: whether the peer may copy from here.
writes() { case ${DB_LINK_ROLE-} in Fenced | Seeding | Mirror) return 1 ;; esac }
serves() {
  case ${DB_LINK_ROLE-}:${DB_LINK_SERVES-} in Writer:true | Fenced:true) ;; *) return 1 ;; esac
}
must_write() { writes || later "it waits until the link lets this database take writes" 5; }
# leads: by `promote` or by `link-follow`, whose mark goes with `fence`, `follow` and a start.
leads() { [ ! -e /data/db/standby.signal ] || grep -qx '# leads' /run/db/upstream.conf; }

# is_small FOLDER: whether it takes at most a quarter of the volume.
is_small() {
  [ $(($(du -sk "$1" | cut -f 1) * 4)) -le "$(df -Pk /data | awk 'END { print $2 }')" ]
}

# joined: ids of the members that count.
joined() { members | awk '$3 == "joined" { print $1 }'; }

# Timeline of the newest WAL here: the control file learns of it only at the next checkpoint.
TIMELINE="(select max(('x' || left(name, 8))::bit(32)::int) from pg_ls_waldir()
  where name ~ '^[0-9A-F]{24}$')"
# Whom WAL comes from. A receiver that is refused says 'streaming' too, for a moment, and its two
# times are one until a message comes. Its age alone proves nothing: logging in may be slow.
SENDER="(select sender_host from pg_stat_wal_receiver join pg_stat_activity using (pid)
  where status = 'streaming' and (last_msg_send_time <> last_msg_receipt_time
    or wait_event = 'WalReceiverMain' and backend_start < clock_timestamp() - interval '0.3 s'))"
# Whether a standby has replayed all that it has, and waits for more.
WAITS="exists (select from pg_stat_activity where backend_type = 'startup'
  and wait_event in ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval'))"
# The end of the WAL here, also on a leader that is a standby.
WAL_END="case when pg_is_in_recovery() then greatest(pg_last_wal_receive_lsn(),
  pg_last_wal_replay_lsn()) else pg_current_wal_flush_lsn() end"

# slot: the own replication slot. Members have dashes where slots have underscores.
slot() { echo "$DB_SELF_ID" | tr - _; }
# Whether a slot is a member's: like the own one, but for the number.
IS_MEMBERS="regexp_replace(slot_name, '[0-9]+$', '') = regexp_replace(:'own', '[0-9]+$', '')"
# The leader and a member that is being cloned may make the same slot at the same moment.
SLOTS_LOCK='select from (select pg_advisory_lock(1) offset 0) locked'
# slots [STATEMENT]: a leader has one for each other member and its mirror, none for who has left.
slots() {
  sql -v own="$(slot)" \
    -v members="$(members | cut -d ' ' -f 1 | tr - _ && if serves; then echo $LINK_SLOT; fi)" << SQL
$SLOTS_LOCK \g /dev/null
with others as (select slot from string_to_table(:'members', E'\n') slot where slot <> :'own')
select (select count(pg_create_physical_replication_slot(slot, true)) from (select slot from others
    where slot not in (select slot_name from pg_replication_slots) -- and if readers left room
    limit (select current_setting('max_replication_slots')::int - count(*) from pg_replication_slots
  )) missing)
  + (select count(pg_drop_replication_slot(slot_name)) from pg_replication_slots
    where not active and wal_status <> 'reserved' and $IS_MEMBERS
      and slot_name not in (select slot from others));
${1-}
SQL
}
# drop_slot NAME: prints whether it was there. Who still runs takes it again at once.
drop_slot() {
  sql << SQL
select (count(*) > 0)::text from pg_replication_slots where slot_name = '$1';
do \$\$ begin
  while exists (select from pg_replication_slots where slot_name = '$1') loop
    perform pg_terminate_backend(active_pid) from pg_replication_slots where slot_name = '$1';
    begin
      perform pg_drop_replication_slot('$1');
    exception when object_in_use then
      perform pg_sleep(0.001);
    end;
  end loop;
end \$\$;
SQL
}
# permit: SQL by which a leader lets the application replicate, or no longer. Followers copy that.
permit() {
  echo "set synchronous_commit = local; select 'alter role app ' ||
    case when rolreplication then 'no' else '' end || 'replication' from pg_roles where rolname =
    'app' and rolreplication <> $(setting logical_replication) and not pg_is_in_recovery() \gexec
  select pg_terminate_backend(pid) from pg_stat_replication join pg_roles on usesysid = oid
    where rolname = 'app' and not rolreplication \g /dev/null"
}
# link_password: the link's line of a passfile.
link_password() {
  [ ! -e "$DB_SECRETS/link/password" ] ||
    awk -v user=$LINK_USER '{ print "*:*:*:" user ":" $0 }' "$DB_SECRETS/link/password"
}
# passfile: lets this member reach its leader; amid a rotation with the password which that takes.
passfile() {
  for version in "$DB_SECRETS"/replication/[np]* "$(secret replication)"; do
    [ -e "$version" ] || continue
    { link_password && sed 's/^/*:*:*:replication:/' "$version"; } > "$DB_SCRATCH/passfile"
    [ "$version" != "$(secret replication)" ] || break
    ! admits "user=replication passfile=$DB_SCRATCH/passfile" || break
  done
  mv "$DB_SCRATCH/passfile" /run/db
}
admits() { sql -d "$CONNINFO $1 dbname=postgres" -c '' 2> /dev/null; }
# For verbs that set passwords: applications can read what statements say, and owners can set
# defaults for their databases.
DISCREET="-c track_activities=off -c pg_stat_statements.track=none \
-c log_statement=none -c log_min_duration_statement=-1 -c log_min_error_statement=panic \
-c password_encryption=scram-sha-256 -c client_min_messages=error -c lock_timeout=3s \
-c role=postgres -c search_path=pg_catalog,pg_temp -c default_transaction_read_only=off \
-c synchronous_commit=local"
# Members know each other by the password, which SCRAM binds to the channel: no date comes into it.
case $DB_TLS in
  Preferred | Required) CHANNEL='sslmode=require channel_binding=require' ;;
  *) CHANNEL='sslmode=disable channel_binding=disable' ;;
esac
come_as() { # USER
  # The death of the other node is noticed in seconds.
  CONNINFO="host=$DB_LEADER_NAME user=$1 passfile=/run/db/passfile connect_timeout=2 \
$CHANNEL \
keepalives_idle=5 keepalives_interval=2 keepalives_count=3 tcp_user_timeout=10000"
  # For what needs the leader's own word or data: none until it takes writes, if it is to.
  LEADER=$CONNINFO
  ! writes || LEADER="$CONNINFO target_session_attrs=read-write"
}
# The peer's data has the peer's passwords: of those only the link's is known here.
case ${DB_LINK_ROLE-} in Seeding | Mirror) come_as $LINK_USER ;; *) come_as replication ;; esac
# find_login: where the link's role does not tell whose data the leader has.
find_login() {
  case ${DB_LINK_ROLE-} in
    Seeding) admits '' || come_as replication ;;
    Fenced) serves || admits '' || come_as $LINK_USER ;;
  esac
}
# The tunnel has its own TLS. Under a member's name, the mirror would confirm the peer's writes.
TUNNEL="host=127.2.0.1 port=7446 user=$LINK_USER application_name=$LINK_SLOT sslmode=disable \
gssencmode=disable connect_timeout=5"
# from_peer: as `upstream`, of a mirror's leader. Its readers keep no dead rows at the peer.
from_peer() {
  printf '%s\n' "primary_conninfo = '$TUNNEL passfile=/run/db/passfile'" \
    "primary_slot_name = $LINK_SLOT" 'hot_standby_feedback = off'
}
# meet_peer, then peer -c COMMAND…: replication commands at the tunnel's other end.
meet_peer() {
  link_password > "$DB_SCRATCH/peer"
  PEER="$TUNNEL passfile=$DB_SCRATCH/peer"
}
peer() { timeout 4 psql -XAtq -F ' ' -v ON_ERROR_STOP=1 -d "$PEER replication=true" "$@"; }
# link_sql FILE: what a link changes in the data.
link_sql() {
  PGOPTIONS="$PGOPTIONS $DISCREET" sql -v user=$LINK_USER -v id="${DB_LINK_ID-}" \
    -v uid="$DB_CLUSTER_UID" -v secrets="$DB_SECRETS" -f "/db/lib/link/$1"
}
# leader [-c STATEMENT…]: SQL and replication commands on the leader.
leader() { sql -d "$LEADER dbname=postgres replication=database" "$@"; }
# upstream: whom the engine follows. Its leader gives up on it, too, when it hangs: a checkpoint may
# wait for the last words of a sender.
upstream() {
  [ "$DB_INTENT_ROLE" = follower ] || CONNINFO=
  echo "primary_conninfo = '${CONNINFO:+$CONNINFO options=-ctcp_user_timeout=10000}'"
}
# confirmed: whether writes are to wait for followers; quorum.conf has the last word.
confirmed() {
  awk '/^synchronous_standby_names/ { rule = $0 } END { exit rule !~ /ANY/ }' /run/db/[pq]*.conf
}
# SQL that ends when the engine has read its files again.
RELOAD='select pg_conf_load_time() as before, pg_reload_conf() \gset
\i /db/lib/reloaded.sql'
# take FILE: takes over this file of the configuration from $DB_SCRATCH, and waits until the engine
# works by it. Prints whether it is news.
take() {
  cmp -s "$DB_SCRATCH/$1" "/run/db/$1" && news=false || news=true
  confirmed || : > /run/db/unconfirmed
  mv "$DB_SCRATCH/$1" /run/db
  # That writes wait, where they did not, sessions learn from the checkpointer, which reads the
  # configuration before it begins a checkpoint.
  checkpoint=
  ! confirmed || [ ! -e /run/db/unconfirmed ] || checkpoint='checkpoint;'
  # Commits that wait already are looked at when a follower confirms something again.
  sql > /dev/null << SQL
$RELOAD
$checkpoint
set synchronous_commit = local;
select pg_logical_emit_message(true, 'backlot', '') where not pg_is_in_recovery();
SQL
  [ -z "$checkpoint" ] || rm /run/db/unconfirmed
  echo "$news"
}
