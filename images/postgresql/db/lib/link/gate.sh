# shellcheck shell=sh disable=SC2154
# Decides whether a mirror's WAL receiver may log in to the source (ADR 46). Used by link-status.
#
# A source that returns from older volumes can reuse its timeline. The receiver would overwrite the
# mirror's current segment with different WAL, and the mirror could not start again. The receiver
# therefore gets the password only for the few seconds after each verification.

# Longer than a failover of the source, and shorter than a restore of its volumes.
OUTAGE_SECONDS=10
# How often a source that was rolled back is compared again. Each comparison downloads a segment.
RECHECK_SECONDS=30

leads_mirror() { grep -qs '^# leads' /run/db/upstream.conf; }
close_gate() { ! leads_mirror || rm -f /run/db/passfile; }
open_gate() {
  leads_mirror || return 0
  (umask 077 && link_password > passfile) && mv passfile /run/db/passfile
}

# The process title shows this even when the server accepts no SQL.
has_received_wal() { grep -qsa '^postgres: .*walreceiver.* streaming' /proc/[0-9]*/cmdline; }
is_streaming() { [ "$(echo "select $SENDER = '$TUNNEL_HOST'" | sql)" = t ]; }

# connect_receiver CHECK: verifies the source, then lets the receiver log in. Waits about three
# seconds for CHECK to succeed.
connect_receiver() {
  verify_source
  open_gate
  for _ in 1 2 3 4 5 6 7 8 9 10; do
    sleep 0.3
    ! $1 || break
  done
  # The receiver may log in a second time when it reaches the end of its timeline.
  [ "$timeline" = "$their_timeline" ] || sleep 1
  close_gate
}

record_outage() {
  [ -e /run/db/link.outage ] || date +%s > /run/db/link.outage
  [ $(($(date +%s) - $(cat /run/db/link.outage))) -ge $OUTAGE_SECONDS ] || return 0
  rm -f /run/db/link.rolled-back # The source may return with the right volumes.
}

was_rolled_back() { grep -qsxF "$timeline:$wal_end" /run/db/link.rolled-back; }
report_data_loss() { diverged "the source has lost data that this mirror has"; }
report_rollback() {
  pgmember stop-receiver || :
  echo "$timeline:$wal_end" > /run/db/link.rolled-back
  report_data_loss
}

bytes() { echo $((0x${1%/*} << 32 | 0x${1#*/})); }

# Reads the mirror's position from its files, without SQL. Ends the verb if that fails.
read_wal_end() {
  if ! pgmember wal-end > own 2> errors; then
    flow Connecting "cannot read the mirror's WAL position: $(head -n 1 errors)"
  fi
  read -r system timeline wal_end segment min_recovery_point < own
}

# report_mismatch REASON: a standby at the source may be an outdated former leader.
report_mismatch() { if [ "$standby" = off ]; then diverged "$1"; else flow Stalled "$1"; fi; }

# Ends the verb unless the source's history contains the mirror's position.
# Sets their_lsn and end to the source's position, as an LSN and in bytes.
check_source_history() {
  set_up_peer
  reply=$(peer -c 'SHOW in_hot_standby' -c IDENTIFY_SYSTEM -c "READ_REPLICATION_SLOT $LINK_SLOT" \
    2> errors) || {
    record_outage
    flow Connecting "cannot connect to the source$(sed 's/.*failed:/:/; q' errors)"
  }
  rm -f /run/db/link.outage
  # shellcheck disable=SC2086
  set -- $reply
  standby=$1 their_timeline=$3 their_lsn=$4 end=$(bytes "$4")
  [ "$2" = "$system" ] || diverged "the source has a different system identifier than the mirror"
  [ "${5-}" ] || flow Connecting "the source has no leader with a replication slot for this mirror"

  history=
  [ "$their_timeline" = 1 ] || history=$(peer -c "TIMELINE_HISTORY $their_timeline" 2> errors) ||
    flow Connecting "cannot read the source's timeline history"
  for number in "$timeline" "$their_timeline"; do
    known=$(cat "/data/db/pg_wal/$(printf %08X "$number").history" 2> /dev/null) || :
    case ${history#* } in
      "$known"*) ;;
      *) report_mismatch "the source has a different timeline history than the mirror" ;;
    esac
  done
  [ "$standby:$their_timeline" != "off:$timeline" ] || [ "$wal_end" -le "$end" ] || report_rollback
  shared=$(printf '%s\n' "${history#* }" "$their_timeline $their_lsn" |
    awk -v own="$timeline" '$1 == own { print $2 }')
  [ "$wal_end" -le "$(bytes "${shared:-0/0}")" ] ||
    report_mismatch "the mirror has writes that the source does not have"
  # Until the mirror is consistent, its data files are ahead of its WAL.
  [ "$standby" != off ] || [ "$min_recovery_point" -le "$end" ] || report_rollback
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

# Compares the last segment, up to wal_end, with the source's. Ends the verb if it differs.
verify_source() {
  if was_rolled_back; then
    age=$(($(date +%s) - $(date +%s -r /run/db/link.rolled-back)))
    # Equal WAL proves nothing about data files that are ahead of the WAL.
    [ $age -ge $RECHECK_SECONDS ] && [ "$min_recovery_point" -le "$wal_end" ] || report_data_loss
  fi
  last=$((wal_end - 1)) copy=/data/link.verify code=0
  name=$(segment_name $last) length=$((last % segment + 1))
  last=$(printf %X/%X $((last >> 32)) $((last % (1 << 32))))
  rm -rf $copy && mkdir $copy && : > "$copy/$name.partial"
  timeout 100 pg_receivewal -d "$PEER" -D $copy -n --no-sync -E "$last" 2> errors || code=$?
  [ $code != 0 ] || has_same_wal "$copy/$name"* || code=differs
  rm -rf $copy
  case $code:$(cat errors) in
    differs:*) report_rollback ;;
    0:*) rm -f /run/db/link.rolled-back ;;
    # Removed WAL overwrites nothing, but it does not refute an earlier mismatch either.
    *'has already been removed'*) ! was_rolled_back || report_rollback ;;
    124:*) flow Connecting "cannot verify the source's WAL: one segment took over 100 seconds" ;;
    *) flow Connecting "cannot verify the source's WAL: $(head -n 1 errors)" ;;
  esac
}
