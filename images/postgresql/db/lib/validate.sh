# Validates the configuration in $DB_SCRATCH. PostgreSQL reads it in an empty data directory.
# Values are never adjusted: a problem ends the verb with exit code 20.
# shellcheck shell=sh disable=SC2154

reject() { fail 20 InvalidSettings "$1"; }
is_set() { grep -qi "^$1=" "$DB_CONFIG"; }

# probe OPTION…: runs the server on the new configuration. Its messages go to $probe/log.
probe() {
  postgres -D "$probe" -c config_file="$DB_SCRATCH/postgresql.conf" -c log_line_prefix= \
    -c log_error_verbosity=default -c log_min_messages=warning "$@" 2> "$probe/log"
}
# reject_with_log: ends the verb with the first problem of the last probe, and its details.
reject_with_log() {
  routine='starting PostgreSQL|listening on|database system is|hostssl|skipping'
  reject "PostgreSQL rejects the settings: $(
    grep -Ev "LOG:  ($routine)" "$probe/log" |
      sed -E "s/^.*[A-Z]:  //; s|$DB_SCRATCH/||; /contains errors$/d" | head -n 3
  )"
}
# effective KEY: prints the value as PostgreSQL reads it, in the setting's base unit.
effective() { probe -C "$1"; }

prepare_probe() {
  probe=$DB_SCRATCH/probe
  rm -rf "$probe" && mkdir "$probe" && cp -r "$PROGRAMS/template/." "$probe"
  mkdir "$probe/base" "$probe/pg_notify" "$probe/pg_stat_tmp" "$probe/pg_tblspc"
}

validate_settings() {
  prepare_probe
  validate_own_settings
  effective port > /dev/null || reject_with_log
  validate_libraries
  shared=$(effective shared_memory_size) || reject_with_log
  validate_memory
  validate_disk
  validate_start
  validate_compatibility
  rm -r "$probe"
}

# Values that PostgreSQL accepts, but with which Backlot cannot operate it.
validate_compatibility() {
  if is_set log_min_messages; then
    case $(postgres -D "$DB_SCRATCH" -C log_min_messages 2> /dev/null) in log | fatal | panic)
      reject "log_min_messages must be error or more verbose, because Backlot uses the errors in \
the log to disconnect writers from followers"
      ;;
    esac
  fi
  if is_set transaction_timeout; then
    timeout=$(effective transaction_timeout)
    [ "$timeout" = 0 ] || [ "$timeout" -ge 5000 ] || reject "transaction_timeout must be 0 or at \
least 5s, because it also limits the logins of health checks and replication. For a lower value, \
use ALTER ROLE app SET transaction_timeout"
  fi
  if is_set temp_file_limit; then
    limit=$(effective temp_file_limit)
    [ "$limit" = -1 ] || [ "$limit" -ge 65536 ] || reject "temp_file_limit must be -1 or at least \
64MB, because backups and new members need a temporary file. For a lower value, ask the superuser \
to run ALTER ROLE app SET temp_file_limit"
  fi
  if $is_logical && is_set hot_standby_feedback; then
    [ "$(effective hot_standby_feedback)" = on ] || reject "logical replication, which a \
blue/green upgrade also uses, needs hot_standby_feedback to synchronize slots. Remove that setting"
  fi
}

# The settings that the image interprets. Authentication without a password or certificate is not
# accepted, and neither is a rule that includes a file.
validate_own_settings() {
  field='[^ @#\\]+'
  rule="host(ssl|nossl)?( +$field){3}( +[0-9a-fA-F.:]+)? +(scram-sha-256|md5|cert|reject)"
  rule="$rule( +(clientcert|clientname|map)=[A-Za-z0-9_-]+)*"
  if invalid=$(grep -i '^pg_hba\.' "$DB_CONFIG" | grep -Ev -m 1 "^pg_hba\.[0-9]+= *$rule *$"); then
    reject "${invalid%%=*} is not a supported rule. Write pg_hba.NUMBER: TYPE DATABASE USER \
ADDRESS METHOD OPTIONS, with the type host, hostssl or hostnossl, the method scram-sha-256, md5, \
cert or reject, and no options other than clientcert, clientname and map"
  fi
  if invalid=$(grep -i '^app_role\.' "$DB_CONFIG" |
    grep -Ev -m 1 '^app_role\.(bypassrls|createdb|createrole)=(true|false)$'); then
    reject "$invalid is not supported. Set app_role.bypassrls, app_role.createdb or \
app_role.createrole to true or false"
  fi
}

# A path could name a file that a client has written.
validate_libraries() {
  libraries=$(effective shared_preload_libraries)
  is_set session_preload_libraries && session=$(effective session_preload_libraries) || session=
  libraries=$libraries${libraries:+${session:+,}}$session
  # shellcheck disable=SC2016
  if echo "$libraries" | sed 's|\$libdir/||g' | grep -q /; then
    reject "preloaded libraries must be named without a path: $libraries"
  fi
}

# Shared memory must leave a quarter of the memory and 32 MiB for processes. The comment lets
# `health` report the lowest memory limit with which these settings are valid.
validate_memory() {
  available=$((memory * 3 / 4 / MIB - 32)) minimum=0
  [ "$DB_MEMORY_BYTES" = 0 ] || [ "$shared" -le $available ] ||
    reject "the settings need ${shared}MB of shared memory, but a member with \
$((memory / MIB))Mi has room for ${available}MB. Lower shared_buffers, max_connections, \
max_locks_per_transaction or a similar setting, or raise spec.resources.limits.memory"
  ! is_set shared_buffers || minimum=$((((shared + 32) * 4 + 2) / 3))
  for key in work_mem maintenance_work_mem autovacuum_work_mem logical_decoding_work_mem; do
    is_set $key || continue
    needed=$((($(effective $key) + 1023) / 1024))
    [ "$DB_MEMORY_BYTES" = 0 ] || [ $needed -le $((memory / MIB)) ] ||
      reject "$key is ${needed}MB, but a member has only $((memory / MIB))Mi of memory. Lower \
it, or raise spec.resources.limits.memory"
    minimum=$((needed > minimum ? needed : minimum))
  done
  echo "# minimum_memory_bytes = $((minimum * MIB))" >> "$DB_SCRATCH/postgresql.conf"
}

# A start raises these limits to the values in the control file until a primary has lowered them
# (pgmember/limits.go). The member must keep working, so only a further increase in memory is
# rejected.
validate_retained_limits() {
  retained=$(pg_controldata /data/db | awk -F "[ =']+" '
    NR == FNR { wanted[$1] = $2; next }
    { sub(/xact/, "transaction", $1) }
    $2 == "setting:" && $1 ~ /^max_/ && $1 in wanted && $3 + 0 > wanted[$1] + 0 {
      printf "%s%s=%d", n++ ? ", " : "", $1, $3
    }' "$DB_SCRATCH/postgresql.conf" -)
  [ -n "$retained" ] || return 0
  [ "$DB_MEMORY_BYTES" != 0 ] || return 0
  prepare_probe
  # shellcheck disable=SC2046
  set -- $(echo "--$retained" | sed 's/, / --/g')
  shared=$(probe -C shared_memory_size "$@") || reject_with_log
  available=$((memory * 3 / 4 / MIB - 32))
  [ "$shared" -gt $available ] || return 0
  problem="${shared}MB of shared memory with $retained, but a member with $((memory / MIB))Mi has \
room for ${available}MB. Lower shared_buffers, or raise spec.resources.limits.memory"
  current=$(probe -C shared_memory_size "$@" -c config_file=/run/db/postgresql.conf) ||
    current=$shared
  [ "$shared" -le "$current" ] || reject "the settings need $problem"
  warn "The settings need $problem."
}

# The WAL reaches these sizes in normal operation. The other limits apply only in exceptional cases.
validate_disk() {
  if is_set '\(min_wal_size\|max_wal_size\|wal_keep_size\)'; then
    least=$(effective min_wal_size) most=$(effective max_wal_size)
    wal=$(((least > most ? least : most) + $(effective wal_keep_size)))
    [ $wal -le $((volume * 3 / 4)) ] ||
      reject "max_wal_size, min_wal_size and wal_keep_size let the WAL grow to ${wal}MB, which is \
over three quarters of the volume (${volume}Mi). Lower them, or raise spec.storage.size"
    segment=$(setting wal_segment_size 16MB)
    [ $((least < most ? least : most)) -ge $((2 * ${segment%MB})) ] ||
      reject "min_wal_size and max_wal_size must be at least twice wal_segment_size ($segment)"
  fi
  for key in max_slot_wal_keep_size:1 temp_file_limit:1024; do
    is_set "${key%:*}" || continue
    limit=$(effective "${key%:*}")
    [ "$limit" -ge 0 ] && [ $((limit / ${key#*:})) -lt "$volume" ] ||
      warn "${key%:*} is not below the size of the volume, so it does not keep the volume from \
filling. Lower it, or raise spec.storage.size."
  done
}

# Only a start checks the settings of libraries, TLS, io_method and pg_hba.conf. A start that gets
# past them fails because the directory has no WAL.
validate_start() {
  probe -c shared_preload_libraries="$libraries" -c shared_buffers=1MB -c listen_addresses= \
    -c unix_socket_directories="$probe" -c hba_file="$DB_SCRATCH/pg_hba.conf" || :
  if grep -q '^WARNING:' "$probe/log"; then
    problem=$(sed -En 's/^(WARNING|DETAIL|HINT):  //p' "$probe/log")
    reject "PostgreSQL rejects the settings: $problem"
  fi
  grep -q '"pg_wal" does not exist' "$probe/log" || reject_with_log
}
