# Shared helpers for the Consul verbs.
# shellcheck shell=sh disable=SC2034
. /db/lib/sdk.sh
DATA=/data/consul

# api HOST METHOD PATH [OPTION…]: calls the HTTP API with the admin token, which is passed through a
# pipe. Fails with 22 on an HTTP error.
api() {
  method=$2 url=http://$1:8500/v1/$3
  shift 3
  { printf 'X-Consul-Token: ' && cat "$(secret admin)"; } |
    curl -sS --fail-with-body -m 4 -H @- -X "$method" "$@" "$url"
}

# own_id: prints this server's Raft ID.
own_id() { cat $DATA/node-id 2> /dev/null; }

# heap: a soft limit for Go's heap; the rest of the memory is for verbs and the agent.
heap() {
  [ "$DB_MEMORY_BYTES" = 0 ] && echo off || echo $(((DB_MEMORY_BYTES - 33554432) * 85 / 100))
}

# find_server KEY [HOST]: looks up a server by ID or name in the Raft configuration. Queries HOST,
# or else the first other member that has a leader. Sets `via` to the responding host, `id`, and
# `vote` (true or false). The last two are empty if the server is not listed.
find_server() {
  others=$(members | awk -v self="$DB_SELF_ID" '$1 != self && $3 == "joined" { print $2 }')
  for via in ${2:-$others}; do
    # Not a pipeline: jq accepts empty input, so a failed request would find_server like a removal.
    raft=$(api "$via" GET operator/raft/configuration 2> /dev/null) || continue
    peers=$(printf '%s' "$raft" | jq -r '.Servers[] | " \(.ID) \(.Node) \(.Voter)"') || continue
    [ "$peers" ] || continue
    peer=$(printf '%s\n' "$peers" | grep -F " $1 ") || peer=
    vote=${peer##* } id=${peer# }
    id=${id%% *}
    return 0
  done
  return 1
}

# remove NAME: removes the server `id` from Raft, and frees its name for reuse.
remove() {
  api "$via" DELETE "operator/raft/peer?id=$id" || [ $? = 22 ] ||
    later "Consul on $via is not responding"
  api "$via" PUT "agent/force-leave/$1?prune" || :
}

# read_health: sets `all` to the leader's Autopilot health report, and `own` to this server's entry,
# which is empty if it is not a member. Shell patterns are much cheaper than jq in polled verbs.
read_health() {
  curl=0
  all=$(api localhost GET operator/autopilot/health -m 2 2> /dev/null) || curl=$?
  # Status 429 also has a report, and means that a server is unhealthy.
  case $all in '{"Healthy":'*) ;; *) return "$((curl > 0 ? curl : 1))" ;; esac
  entry="\"ID\":\"$(own_id)\"" own=
  case $all in *"$entry"*) own=${all#*"$entry"} && own=${own%%\}*} ;; esac
}

# settings live|restart: prints the settings as Consul's nested JSON configuration.
settings() {
  jq -c --arg apply "$1" 'reduce (.settings | to_entries[]
    | select(.value.apply == $apply and (.value | has("value")))) as {$key, $value} ({};
      setpath($key | split("."); $value | if .type == "duration" then "\(.value)ms" else .value end)
    )' "$DB_REQUEST"
}
