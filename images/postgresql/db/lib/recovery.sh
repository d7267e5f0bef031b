# Reads the WAL of a restore before it is replayed. The working directory is the data directory.
# shellcheck shell=sh disable=SC2034

control() { pg_controldata . | sed -n "s/^$1: *//p"; }

# link_wal LAST_SEGMENT: fills ../scan with the segments that recovery will read. pg_waldump cannot
# follow a timeline switch, so all are linked under timeline 1. As in recovery, a later timeline
# takes precedence over an earlier one, and the archive over the backup.
link_wal() {
  rm -rf ../scan && mkdir ../scan
  target=${1%????????????????}
  ancestors=$(cat "pg_wal/$target.history" "../wal/$target.history" 2> /dev/null |
    awk '/^[0-9]/ { printf "%08X\n", $1 }' | sort -u)
  for timeline in $ancestors "$target"; do
    for file in ../db/pg_wal/"$timeline"???????????????? ../wal/"$timeline"????????????????; do
      [ ! -e "$file" ] || ln -sf "$file" "../scan/00000001${file##*/"$timeline"}"
    done
  done
}

# scan_wal LAST_SEGMENT [TIME]: sets `last_commit` to the position of the last transaction end up to
# TIME, and raises `prepared`, `locks` and `connections` to the source's highest settings.
# Fails if the WAL ends before both TIME and LAST_SEGMENT.
scan_wal() {
  start=$(sed -n 's/^START WAL LOCATION: \([^ ]*\).*/\1/p' backup_label 2> /dev/null) ||
    start=$(control "Latest checkpoint's REDO location")
  number=${1#????????} size=$(control 'Bytes per WAL segment')
  end=$(((0x${number%????????} << 32) + (0x${number#????????} + 1) * size))
  [ $end -gt $(((0x${start%/*} << 32) + 0x${start#*/})) ] || return 0
  link_wal "$1"
  {
    TZ=UTC pg_waldump -p ../scan -r Transaction -r XLOG -s "$start" \
      -e "$(printf %X/%X $((end >> 32)) $((end & 0xFFFFFFFF)))" && echo complete
  } | awk -f /db/lib/scan-wal.awk -v time="${2-}" -v prepared="$prepared" -v locks="$locks" \
    -v connections="$connections" > "$DB_SCRATCH/scan" && complete=true || complete=false
  read -r prepared locks connections last_commit < "$DB_SCRATCH/scan"
  $complete
}
