# shellcheck shell=sh disable=SC2154
# Decides whether a mirror's WAL receiver may log in to the source (ADR 46). Used by link-status.
#
# A source that returns from older volumes can reuse its timeline. The receiver would overwrite the
# mirror's current segment with different WAL, and the mirror could not start again.

# Longer than a failover of the source, and shorter than a restore of its volumes.
OUTAGE_SECONDS=10

is_gate_open() { [ -e /run/db/passfile ]; }
leads_mirror() { grep -qs '^# leads' /run/db/upstream.conf; }
close_gate() { ! leads_mirror || rm -f /run/db/passfile; }
open_gate() {
  leads_mirror || return 0
  (umask 077 && link_password > passfile) && mv passfile /run/db/passfile
}

record_outage() {
  [ -e /run/db/link.outage ] || date +%s > /run/db/link.outage
  [ $(($(date +%s) - $(cat /run/db/link.outage))) -ge $OUTAGE_SECONDS ] || return 0
  close_gate
  rm -f /run/db/link.rolled-back # The source may return with the right volumes.
}

report_rollback() {
  close_gate
  sql -c 'select pid from pg_stat_wal_receiver' | xargs -r sh -c 'kill "$@"' - || :
  echo "$token" > /run/db/link.rolled-back
  diverged "the source has lost data that this mirror has"
}

# segment_name POSITION: the WAL file that contains this byte position.
segment_name() { printf %08X "$timeline" $(($1 >> 32)) $(($1 % (1 << 32) / segment)); }

# has_same_wal FILE: after a timeline switch, only the parent timeline's file may be complete.
has_same_wal() {
  for file in /data/db/pg_wal/????????"${name#????????}"*; do
    ! cmp -s -n "$length" "$file" "$1" || return 0
  done
  return 1
}

# Compares the replayed part of the current segment with the source's. Ends the verb if it differs.
verify_source() {
  ! grep -qsxF "$token" /run/db/link.rolled-back || report_rollback
  last=$((replayed - 1)) copy=/data/link.verify code=0
  name=$(segment_name $last) length=$((last % segment + 1))
  last=$(printf %X/%X $((last >> 32)) $((last % (1 << 32))))
  rm -rf $copy && mkdir $copy && : > "$copy/$name.partial"
  timeout 100 pg_receivewal -d "$PEER" -D $copy -n --no-sync -E "$last" 2> errors || code=$?
  [ $code != 0 ] || has_same_wal "$copy/$name"* || code=differs
  rm -rf $copy
  case $code:$(cat errors) in
    differs:*) report_rollback ;;
    0:* | *'has already been removed'*) ;; # Removed WAL overwrites nothing.
    124:*) flow Connecting "cannot verify the source's WAL: one segment took over 100 seconds" ;;
    *) flow Connecting "cannot verify the source's WAL: $(head -n 1 errors)" ;;
  esac
}
