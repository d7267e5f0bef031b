# Reads the WAL of a restore before it is replayed. The working directory is the data directory.
# shellcheck shell=sh disable=SC2034

control() { pg_controldata . | sed -n "s/^$1: *//p"; }

# switches SEGMENT: prints each ancestor of the segment's timeline, and the LSN at which it ended.
switches() {
  history=${1%????????????????}.history
  { cat "../wal/$history" || cat "pg_wal/$history"; } 2> /dev/null |
    awk '/^[0-9]/ { printf "%08X %s\n", $1, $2 }'
}

# link_wal LAST_SEGMENT: fills ../scan with the segments that recovery will read. pg_waldump cannot
# follow a timeline switch, so all are linked under timeline 1. As in recovery, a later timeline
# takes precedence over an earlier one, and the archive over the backup.
# A segment that precedes the start of its timeline belongs to an abandoned one of the same number.
link_wal() {
  rm -rf ../scan && mkdir ../scan
  size=$(control 'Bytes per WAL segment') begin=0/0
  { switches "$1" && echo "${1%????????????????}"; } | while read -r timeline switch; do
    for file in ../db/pg_wal/"$timeline"???????????????? ../wal/"$timeline"????????????????; do
      number=${file##*/"$timeline"}
      [ -e "$file" ] || continue
      [ $((0x$number)) -lt $(((0x${begin%/*} << 32) + 0x${begin#*/} / size)) ] ||
        ln -sf "$file" "../scan/00000001$number"
    done
    begin=$switch
  done
}

# is_past_fork LAST_SEGMENT: whether a volume snapshot has WAL that the target timeline abandoned.
# Its pages may have those changes, and PostgreSQL checks only its last checkpoint.
is_past_fork() {
  newest=$(printf '%s\n' pg_wal/* | grep -E '/[0-9A-F]{24}$' | tail -n 1 | cut -c 8-15)
  [ $((0x$newest)) -lt $((0x${1%????????????????})) ] || return 1
  fork=$(switches "$1" | sed -n "s/^$newest //p")
  [ -z "$fork" ] || pg_waldump -p pg_wal -t $((0x$newest)) -s "$fork" -n 1 > /dev/null 2>&1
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
