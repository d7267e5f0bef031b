# shellcheck shell=sh
# Stands in for the agent inside a container of test/recovery.
set -eu
export DB_SECRETS=/run/db/secrets DB_MEMBERS=/run/db/members DB_SETTINGS=/run/db/settings \
  DB_ACCOUNTS=/run/db/wanted DB_RESULT=/run/db/result DB_SCRATCH=/run/db/scratch \
  DB_DEADLINE_SECONDS=30 DB_TLS=Disabled DB_DURABILITY=Quorum DB_EPOCH=1 DB_CLUSTER_UID=test \
  DB_MEMORY_BYTES=268435456 DB_SELF_COMPONENT=data DB_SELF_SHARD=0 DB_SELF_STATE=joined \
  DB_FOUNDING=true DB_VOLUME_RESTORED=false DB_VOLUME_STARTED=true DB_VERB=test \
  DB_INTENT_ROLE=leader DB_LEADER_NAME="$PEER"
AS_FOLLOWER=DB_INTENT_ROLE=follower

fail() { echo "$DB_SELF_ID: $*" >&2 && exit 1; }
same() { [ "$1" = "$2" ] || fail "expected $2, got $1"; }
sql() { psql -XAtq -v ON_ERROR_STOP=1 app -c 'set synchronous_commit = local' -c "$1"; }
returns() { same "$(sql "$2")" "$1"; }
eventually() {
  deadline=$(($(date +%s) + 45))
  until ("$@") > /tmp/last 2>&1; do
    [ "$(date +%s)" -lt $deadline ] || fail "$*: $(cat /tmp/last)"
    sleep 0.3
  done
}
# verb NAME [VARIABLE=VALUE…]: prints the exit code and the result.
verb() {
  name=$1 code=0 && shift
  rm -rf $DB_SCRATCH $DB_RESULT && mkdir $DB_SCRATCH
  env "$@" "/db/verbs/$name" >&2 || code=$?
  echo "exit=$code $(sed 's/" *: */":/g' $DB_RESULT | tr -d '\n')"
}
# expect PATTERN VERB [VARIABLE=VALUE…]
expect() {
  pattern=$1 && shift
  result=$(verb "$@")
  echo "$result" | grep -q "$pattern" || fail "$*: expected $pattern, got $result"
}
ok() { expect '^exit=0' "$@"; }
has_no_risk() { ok health && ! echo "$result" | grep leaderChange; }
offset() { eventually expect offset role && verb role | sed 's/.*"offset":\([0-9]*\).*/\1/'; }

set_up() {
  for user in app replication; do
    mkdir -p $DB_SECRETS/$user && printf secret > $DB_SECRETS/$user/current
  done
  printf "%s\t0\t${PEER:--}\t-\tdata\t0\t0\tjoined\ttrue\t-\n" db-0 db-1 > $DB_MEMBERS
  printf '%s\t%s\t%s\t%s\n' max_connections restart integer "$1" \
    wal_segment_size immutable string 16MB logical_replication live boolean false > $DB_SETTINGS
}
# allow_logical true|false: changes the setting logical_replication.
allow_logical() {
  sed -i "/^logical_replication/s/[a-z]*$/$1/" $DB_SETTINGS
  echo '{}' > /run/db/request
  ok reconfigure DB_REQUEST=/run/db/request
}
# changes OPTION…: a logical decoding client that does not request a failover slot.
changes() { PGPASSWORD=secret pg_recvlogical -h 127.0.0.1 -U app -d app -S events "$@"; }
stop_consumer() {
  grep -las '^pg_recvlogical' /proc/[0-9]*/cmdline | cut -d / -f 3 | xargs -r sh -c 'kill "$@"' -
}
# stop_slot_sync: until the next `health`. On a leader, consumers no longer wait for the follower.
stop_slot_sync() {
  echo "synchronized_standby_slots = ''" > /run/db/slots.conf
  sql 'select from pg_reload_conf()'
  eventually returns '' "select pid from pg_stat_activity where backend_type = 'slotsync worker'"
}
launch() {
  ok render
  cp $DB_SCRATCH/*.conf /run/db
  setsid /db/lib/start >> /tmp/log 2>&1 < /dev/null &
  echo $! > /tmp/pid
}
start() {
  expect existing prepare
  launch
  eventually expect '"process":"up"' health
}
await_exit() {
  eventually test ! -e "/proc/$(cat /tmp/pid)/cwd"
  kill -TERM "-$(cat /tmp/pid)" 2> /dev/null || :
}
# stop INT is a clean shutdown, and stop QUIT is a crash.
stop() { kill "-$1" "$(cat /tmp/pid)" && await_exit; }
follow() { eventually ok follow $AS_FOLLOWER; }
# lead: also checks that the new timeline starts exactly at the position in the member's vote.
lead() {
  ok fence
  voted=$(offset)
  ok acks DB_PARAM_NEEDED=1 'DB_PARAM_FROM=db-0 db-1'
  ok promote
  expect '"writable":true' role
  fork=$(cat /data/db/pg_wal/*.history | tail -n 1 | cut -f 2)
  returns "$voted" "select '$fork'::pg_lsn - '0/0'"
}
replace_data() { ok clone $AS_FOLLOWER DB_PARAM_REPLACE=true; }
# table_file: identifies the file of the table t, which a rewind keeps and a base backup does not.
table_file() { stat -c '%i %w' "/data/db/$(sql "select pg_relation_filepath('t')")"; }
sleepers() { returns "$1" "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"; }
# grants ACCESS: gives the account "one" this access to app, or none. The account "two" has Read.
grants() {
  for user in one two; do
    mkdir -p $DB_SECRETS/account.$user && printf secret > $DB_SECRETS/account.$user/a
  done
  printf '%s\n' "one keep ${1:+$1:database:app}" 'two keep Read:database:app' > $DB_ACCOUNTS
  expect '"refused":{}\|"changed":false}' account
}
as() { PGPASSWORD=secret psql -XAtq -h 127.0.0.1 -U "$1" "${DATABASE:-app}" -c "$2" 2>&1; }
denied() { as "$@" | grep -q 'permission denied' || fail "not denied: $*"; }
# leave_free BYTES FILE: fills the volume. It fails if the server takes space at the same time.
leave_free() { fallocate -l "$(($(stat -fc '%a * %S' /data) - $1))" "$2"; }

# start_source: runs /data/source as the source of a link, at the tunnel's address.
start_source() {
  printf '%s\n' 'host replication all all scram-sha-256' 'local all all trust' \
    > /data/source/pg_hba.conf
  echo 'wal_keep_size = 1GB' > /data/source/postgresql.conf
  resume_source
  slot=$(sed -n 's/^primary_slot_name = //p' /run/db/peer.conf)
  on_source "select from pg_create_physical_replication_slot('$slot', true)"
}
resume_source() {
  pg_ctl start -s -D /data/source -l /tmp/source.log -o '-h 127.2.0.1 -p 7446 -k /tmp -N 20'
}
on_source() { psql -XAtq -h /tmp -p 7446 app -c "$1"; }
remove_source() { pg_ctl stop -s -m immediate -D /data/source && rm -r /data/source; }
act_as_mirror() {
  mkdir $DB_SECRETS/link && printf secret > $DB_SECRETS/link/password
  export DB_LINK_ROLE=Mirror DB_LINK_ID=test DB_LINK_EPOCH=1 DB_LINK_TOKEN='' DB_PARAM_LEADS=true
}
