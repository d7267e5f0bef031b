# Generates postgresql.conf from the desired settings, durability and members.
# shellcheck shell=sh
memory=$((DB_MEMORY_BYTES > 0 ? DB_MEMORY_BYTES : 1073741824))
volume=$((${DB_VOLUME_BYTES_DATA:-8589934592} / 1048576))
within() { echo $(($2 < $1 ? $1 : $2 > $3 ? $3 : $2)); } # MIN VALUE MAX
# settings: prints the user's settings, capped to the member's resources so that a healthy member
# can always restart. A process needs 48 KiB of shared memory, and a lock 350 bytes.
settings() {
  awk -F '\t' -v q="'" -v cache=$((DB_MEMORY_BYTES * 2 / 5)) -v work=$((DB_MEMORY_BYTES / 4)) \
    -v processes=$((DB_MEMORY_BYTES / 524288)) -v shared=$((DB_MEMORY_BYTES / 16)) \
    -v disk=$(($(within 512 "$volume" 8388607) * 262144)) '
    BEGIN {
      most["shared_buffers"] = cache
      most["work_mem"] = most["maintenance_work_mem"] = work
      most["max_connections"] = most["max_prepared_transactions"] = processes
      most["max_worker_processes"] = processes
      most["pg_stat_statements.max"] = processes * 40
      most["max_wal_size"] = most["temp_file_limit"] = disk
    }
    $2 == "immutable" || $1 == "logical_replication" || NF < 4 { next }
    most[$1] > 0 && $4 > most[$1] { $4 = most[$1] }
    NR == FNR { # the first pass counts the processes
      if ($1 ~ /^(max_connections|max_(prepared|worker)_.*|autovacuum_max_workers)$/) all += $4
      most["max_locks_per_transaction"] = int(shared / 350 / (all + 20))
      most["track_activity_query_size"] = int(shared / (all + 20))
      next
    }
    { gsub(/\\/, "&&", $4); gsub(q, q q, $4)
      print $1 " = " q $4 ($3 == "bytes" ? "B" : $3 == "duration" ? "ms" : "") q }
  ' "$DB_SETTINGS" "$DB_SETTINGS"
}
# majority: the synchronous standbys until an election sets them. Together with this member, they
# form a majority of the joined members.
majority() {
  members | awk -v self="$DB_SELF_ID" '
    $1 != self && $3 == "joined" { n++; names = names "\", \"" $1 }
    END { if (n) printf "ANY %d (\"-%s\")", (n + 1) / 2, names }'
}
# is_copy: whether members replicate from each other as the link's role. Those of a former writer
# must not, because its former peer knows the password. `render` cannot query the server, so
# `link-apply` updates this after the start.
is_copy() {
  [ "${DB_LINK_ROLE-}" != Mirror ] || return 0
  ! writes && ! serves && [ "$DB_VERB" != render ] && has_peers_passwords
}
has_peers_passwords() {
  # A standby that accepts no queries keeps the login that it has.
  if ! accepts_sql; then
    grep -q "^host replication,postgres $LINK_USER " /run/db/pg_hba.conf ||
      grep -q " user=$LINK_USER " /run/db/upstream.conf
    return
  fi
  marks=$(sql -c "select count(*) from pg_roles, unnest(rolconfig) it where rolname = 'replication'
    and it like 'backlot.cluster=%' and it <> 'backlot.cluster=$DB_CLUSTER_UID'") || exit 31
  [ "$marks" != 0 ]
}
# hba: prints pg_hba.conf. The peer connects from 127.3.0.1, and only for replication.
hba() {
  ! serves || echo "host replication $LINK_USER 127.3.0.1/32 scram-sha-256"
  [ -z "${DB_LINK_ROLE-}" ] || echo 'host all,replication all 127.3.0.1/32 reject'
  [ "$DB_TLS" != Required ] || echo 'hostnossl all,replication all all reject'
  # During a switchover, followers can receive the Mirror role before their leader does.
  writes || ! serves || echo "host replication $LINK_USER all scram-sha-256"
  ! is_copy || echo "host replication,postgres $LINK_USER all scram-sha-256"
  [ -z "${DB_LINK_ROLE-}" ] || echo "host all $LINK_USER all reject"
  cat /db/pg_hba.conf
}
# configuration: writes postgresql.conf and pg_hba.conf to $DB_SCRATCH and validates the settings.
configuration() {
  [ "$memory" -ge 134217728 ] || fail 20 TooLittleMemory \
    "PostgreSQL needs at least 128Mi of memory. Raise spec.resources.limits.memory"
  hba > "$DB_SCRATCH/pg_hba.conf"
  cat > "$DB_SCRATCH/postgresql.conf" << CONF
shared_buffers = $((memory / 4))B
effective_cache_size = $((memory * 5 / 8))B
maintenance_work_mem = $((memory / 16))B
work_mem = $((memory / 4 / $(setting max_connections) + 1048576))B
temp_file_limit = $(within 64 $((volume / 10 + 64)) 2097151)MB
min_wal_size = 128MB
max_wal_size = $(within 128 $((volume / 8)) 4096)MB
# Retains WAL for followers after a failover, until the new leader has slots for them.
wal_keep_size = $(within 64 $((volume / 16)) 8192)MB
max_slot_wal_keep_size = $(within 128 $((volume / 4)) 65536)MB
$(settings)
listen_addresses = '*'
unix_socket_directories = '/run/db'
unix_socket_permissions = 0700
hba_file = '/run/db/pg_hba.conf'
ssl = $([ "$DB_TLS" = Disabled ] && echo off || echo on)
ssl_cert_file = '$DB_SECRETS/tls/server.pem'
ssl_key_file = '$DB_SECRETS/tls/server.pem'
ident_file = '/dev/null'
cluster_name = '$DB_SELF_ID'
log_line_prefix = '%m [%p] sqlstate=%e '
superuser_reserved_connections = 5
tcp_keepalives_idle = 60 # sessions of a dead node would keep their locks for two hours
tcp_keepalives_interval = 10
huge_pages = off
# With a lower level, the server would not start while a logical replication slot exists.
wal_level = logical
max_wal_senders = 20
max_replication_slots = 20
primary_slot_name = '$(slot)'
wal_receiver_timeout = 10s
wal_retrieve_retry_interval = 200ms
restart_after_crash = off
synchronous_standby_names = '$([ "$DB_DURABILITY" != Quorum ] || majority)'
include_if_exists '/run/db/quorum.conf'
include_if_exists '/run/db/upstream.conf'
CONF
  output=$(postgres -D "$DB_SCRATCH" -C port 2>&1) || fail 20 InvalidSettings \
    "PostgreSQL rejects the settings: $(echo "$output" | sed '/ skipping /d; s/.*[A-Z]:  //; q')"
}
