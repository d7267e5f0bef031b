# Reads the output of pg_waldump for scan_wal in recovery.sh.

function raised(value, setting, found) {
  match($0, setting "=[0-9]+")
  found = substr($0, RSTART + length(setting) + 1) + 0
  return found > value + 0 ? found : value
}

# Converts the target from RFC 3339 to the format of pg_waldump, which sorts as text.
BEGIN {
  sub(/T/, " ", time)
  sub(/Z/, "", time)
  if (time != "") time = substr(time (time ~ /\./ ? "" : ".") "000000", 1, 26)
}

/^rmgr: XLOG .* desc: PARAMETER_CHANGE / {
  prepared = raised(prepared, "max_prepared_xacts")
  locks = raised(locks, "max_locks_per_xact")
  connections = raised(connections, "max_connections")
}

/^rmgr: Transaction / &&
  match($0, /desc: (COMMIT|(COMMIT|ABORT)_PREPARED [0-9]+:|PREPARE gid .*:) 2[0-9]+-/) {
  if (time != "" && substr($0, RSTART + RLENGTH - 5, 26) > time) {
    complete = 1
    exit
  }
  match($0, /lsn: [^,]+/)
  last_commit = substr($0, RSTART + 5, RLENGTH - 5)
}

{ complete = $0 == "complete" }

END {
  print prepared, locks, connections, last_commit
  exit !complete
}
