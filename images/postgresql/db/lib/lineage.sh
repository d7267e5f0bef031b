# Lineages let the archiver detect that the history has forked (SPEC 5.6).
# The working directory is the data directory. Timelines are decimal.
# shellcheck shell=sh

# ancestors TIMELINE: prints each earlier timeline and the LSN at which it ended.
ancestors() {
  [ "$1" = 1 ] || awk '/^[0-9]/ { print $1, $2 }' "pg_wal/$(printf %08X "$1").history"
}

offset_of() { echo $(((0x${1%/*} << 32) + 0x${1#*/})); }

# digest SYSTEM_ID ANCESTORS TIMELINE: distinguishes timelines that have the same number.
digest() {
  { echo "$1" && echo "$2" | awk -v own="$3" 'NF && $1 < own'; } | sha256sum | cut -c -32
}

# lineage SYSTEM_ID TIMELINE LSN: prints the lineage of that position.
lineage() {
  earlier=$(ancestors "$2") && echo "$2-$(offset_of "$3")-$(digest "$1" "$earlier" "$2")"
}

# has_diverged SYSTEM_ID TIMELINE LSN LINEAGES: prints whether one of the lineages is missing from
# the history that ends at that position.
has_diverged() {
  earlier=$(ancestors "$2") || return
  for wanted in $4; do
    number=${wanted%%-*} rest=${wanted#*-}
    end=$(printf '%s\n' "$earlier" "$2 $3" | awk -v own="$number" '$1 == own { print $2 }')
    if [ -z "$end" ] || [ "$(offset_of "$end")" -lt "${rest%-*}" ] ||
      [ "$(digest "$1" "$earlier" "$number")" != "${rest#*-}" ]; then
      echo true && return
    fi
  done
  echo false
}
