# Helpers for verbs written in POSIX sh: `. /db/lib/sdk.sh`. No JSON tool is needed. Each function
# prints a value or exits the verb. The source is standard/sdk/sdk.sh in the Backlot repository.
# shellcheck shell=sh disable=SC2120

# quote TEXT: prints a quoted JSON string. Control characters become spaces. Plain text needs no
# subprocess, which keeps polled verbs cheap.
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

# risk restart|leaderChange|linkSwitchover TEXT: adds what that disruption would lose or interrupt.
risk() { sdk_risks="${sdk_risks:+$sdk_risks, }{\"on\": \"$1\", \"message\": $(quote "$2")}"; }

# answer JSON: writes the result atomically, so that a killed verb leaves no partial file.
answer() {
  [ -z "${sdk_warnings-}${sdk_risks-}" ] ||
    set -- "{\"warnings\": [${sdk_warnings-}], \"risks\": [${sdk_risks-}], ${1#?}"
  case ${DB_VERB-} in
    # Starting `mv` would be a tenth of a poll's cost, and a partial result only fails that poll.
    health | role) printf '%s\n' "$1" > "$DB_RESULT" ;;
    *) printf '%s\n' "$1" > "$DB_RESULT.new" && mv "$DB_RESULT.new" "$DB_RESULT" ;;
  esac || exit 31
}

# done_ [CHANGED [OUTPUT]]: exits successfully; call it after verifying the target state. CHANGED is
# true or false, and OUTPUT is JSON. An empty argument fails the verb, because it indicates a failed
# command substitution, as in: done_ false "$(query_engine)".
done_() {
  { [ "${1-false}" ] && [ "${2-none}" ]; } || exit 31
  answer "{\"changed\": ${1-false}${2+, \"output\": $2}}" && exit 0
}

# holds STATE [MESSAGE]: exits `prepare` with the state of the volume.
holds() { done_ false "{\"state\": \"$1\", \"message\": $(quote "${2-}")}"; }

# report PROCESS READY CLUSTER [REASON [MESSAGE]]: exits `health`. REASON is in CamelCase.
report() {
  done_ false "{\"process\": \"$1\", \"ready\": $2, \"cluster\": \"$3\",
    \"reasons\": [${4:+$(quote "$4")}], \"message\": $(quote "${5-}")}"
}

# pending NOTE [FRACTION]: reports progress. The agent calls again with the same operation ID.
pending() { answer "{\"progress\": {\"note\": $(quote "$1"), \"fraction\": ${2-0.5}}}" && exit 10; }

# later MESSAGE [SECONDS [settle|newAddress|otherMember]]: requests a retry, with the reason.
later() {
  answer "{\"retry\": {\"afterSeconds\": ${2:-3}, \"need\": \"${3:-settle}\"},
    \"error\": {\"code\": \"NotNow\", \"message\": $(quote "$1")}}"
  exit 11
}

# refuse OBJECT REASON HINT: rejects an action that would lose data or availability. OBJECT is the
# user's object that blocks it, and HINT is the next step.
refuse() {
  answer "{\"blockers\": [{\"object\": $(quote "$1"), \"reason\": $(quote "$2"),
    \"hint\": $(quote "$3")}]}"
  exit 22
}

# fail EXIT CODE MESSAGE: fails with an exit code (SPEC 7.1), a stable error code and a message.
fail() { answer "{\"error\": {\"code\": $(quote "$2"), \"message\": $(quote "$3")}}" && exit "$1"; }

# alone NAME: holds the named lock until the verb exits. Exits with 12 (busy) if it is taken.
alone() { exec 9> "/run/db/$1.lock" && { flock -n 9 || exit 12; }; }

# members [COMPONENT [SHARD]]: prints `id name state` for the group's desired and existing members.
members() {
  awk -F '\t' -v component="${1:-$DB_SELF_COMPONENT}" -v shard="${2:-$DB_SELF_SHARD}" \
    '$5 == component && $6 == shard && $8 !~ /^(left|dead)$/ { print $1, $3, $8 }' "$DB_MEMBERS"
}

# setting KEY [DEFAULT]: prints a setting. Sizes are in bytes and durations in milliseconds.
setting() {
  awk -F '\t' -v key="$1" '$1 == key && NF > 3 { print $4; found = 1 } END { exit !found }' \
    "$DB_SETTINGS" || printf '%s\n' "${2-}"
}

# secret NAME: prints the path of the current version. Pass the path to programs, never the content.
secret() { printf '%s/%s/current' "$DB_SECRETS" "$1"; }

# beside PROGRAM…: keeps a helper process, such as an exporter, running as long as the engine. Call
# it from the `argv` script that execs the engine. The helper is not a child of the engine, and the
# OOM killer selects it first.
beside() {
  (
    echo 1000 > /proc/self/oom_score_adj
    while :; do
      "$@" || :
      sleep 5
    done &
  )
}
