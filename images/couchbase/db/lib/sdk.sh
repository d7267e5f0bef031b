# What verbs in shell share: `. /db/lib/sdk.sh`. POSIX sh, no JSON tool. Each function prints a
# value or ends the verb. A copy of standard/sdk/sdk.sh, which a test keeps equal: change it there.
# shellcheck shell=sh disable=SC2120

# quote TEXT: a JSON string with its quotes. Control characters become spaces. Plain text, which is
# what polls mostly say, costs no process.
quote() {
  case "$1" in
    *[!A-Za-z0-9\ .,:/_-]*)
      printf '"%s"' "$(printf '%s' "$1" | tr '\000-\037' ' ' | sed 's/[\\"]/\\&/g')"
      ;;
    *) printf '"%s"' "$1" ;;
  esac
}

# warn TEXT: adds a warning for the database's status and events to the result.
warn() { sdk_warnings="${sdk_warnings:+$sdk_warnings, }$(quote "$1")"; }

# risk restart|leaderChange TEXT: adds what that disruption of this member would lose or interrupt.
risk() { sdk_risks="${sdk_risks:+$sdk_risks, }{\"on\": \"$1\", \"message\": $(quote "$2")}"; }

# answer JSON: writes the result at once or not at all: who is killed half-way leaves no half file.
answer() {
  [ -z "${sdk_warnings-}${sdk_risks-}" ] ||
    set -- "{\"warnings\": [${sdk_warnings-}], \"risks\": [${sdk_risks-}], ${1#?}"
  { printf '%s\n' "$1" > "$DB_RESULT.new" && mv "$DB_RESULT.new" "$DB_RESULT"; } || exit 31
}

# done_ [CHANGED [OUTPUT]]: the target state was read. CHANGED is true or false, OUTPUT is JSON. An
# empty one is that of a command that failed, and so has the verb: done_ false "$(ask the engine)".
done_() {
  { [ "${1-false}" ] && [ "${2-none}" ]; } || exit 31
  answer "{\"changed\": ${1-false}${2+, \"output\": $2}}" && exit 0
}

# holds STATE [MESSAGE]: what `prepare` found on the volume.
holds() { done_ false "{\"state\": \"$1\", \"message\": $(quote "${2-}")}"; }

# report PROCESS READY CLUSTER [REASON [MESSAGE]]: what `health` found; REASON is in CamelCase.
report() {
  done_ false "{\"process\": \"$1\", \"ready\": $2, \"cluster\": \"$3\",
    \"reasons\": [${4:+$(quote "$4")}], \"message\": $(quote "${5-}")}"
}

# pending NOTE [FRACTION]: long work goes on; the agent calls again with the same operation id.
pending() { answer "{\"progress\": {\"note\": $(quote "$1"), \"fraction\": ${2-0.5}}}" && exit 10; }

# later MESSAGE [SECONDS [settle|newAddress|otherMember]]: not now, and why.
later() {
  answer "{\"retry\": {\"afterSeconds\": ${2:-3}, \"need\": \"${3:-settle}\"},
    \"error\": {\"code\": \"NotNow\", \"message\": $(quote "$1")}}"
  exit 11
}

# refuse OBJECT REASON HINT: it would lose data or service. Names the user's object, and what to do.
refuse() {
  answer "{\"blockers\": [{\"object\": $(quote "$1"), \"reason\": $(quote "$2"),
    \"hint\": $(quote "$3")}]}"
  exit 22
}

# fail EXIT CODE MESSAGE: another exit code of SPEC 7.1, a stable word, a sentence for people.
fail() { answer "{\"error\": {\"code\": $(quote "$2"), \"message\": $(quote "$3")}}" && exit "$1"; }

# alone NAME: busy (12) while another call holds the lock of this name, which ends with the verb.
alone() { exec 9> "/run/db/$1.lock" && { flock -n 9 || exit 12; }; }

# members [COMPONENT [SHARD]]: `id name state` of the group's members that are wanted or there.
members() {
  awk -F '\t' -v component="${1:-$DB_SELF_COMPONENT}" -v shard="${2:-$DB_SELF_SHARD}" \
    '$5 == component && $6 == shard && $8 !~ /^(left|dead)$/ { print $1, $3, $8 }' "$DB_MEMBERS"
}

# setting KEY [VALUE]: in bytes, milliseconds or as it is; VALUE when nobody gives one.
setting() {
  awk -F '\t' -v key="$1" '$1 == key && NF > 3 { print $4; found = 1 } END { exit !found }' \
    "$DB_SETTINGS" || printf '%s\n' "${2-}"
}

# secret NAME: the path of its current version. Hand the path on, never the content.
secret() { printf '%s/%s/current' "$DB_SECRETS" "$1"; }

# beside PROGRAM…: a second process, such as an exporter, for as long as the engine lives. For the
# program in `argv` that becomes the engine: no child of it, and the first to go for want of memory.
beside() {
  (
    echo 1000 > /proc/self/oom_score_adj
    while :; do
      "$@" || :
      sleep 5
    done &
  )
}
