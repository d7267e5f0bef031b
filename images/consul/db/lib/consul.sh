# Shared helpers for the Consul verbs.
# shellcheck shell=sh disable=SC2034
. /db/lib/sdk.sh
DATA=/data/consul

# api HOST METHOD PATH [OPTION…]: calls the HTTP API with the admin token, which is passed through a
# pipe. Fails with 22 on an HTTP error. localhost accepts plaintext in every TLS stage.
api() {
  host=$1 method=$2 url=http://$1:8500/v1/$3 endpoint=$3
  shift 3
  if [ "$host" != localhost ] && { [ "$DB_TLS" = Preferred ] || [ "$DB_TLS" = Required ]; }; then
    url=https://$host:8501/v1/$endpoint
    set -- --cacert "$DB_SECRETS/tls/ca.crt" "$@"
  fi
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
    # Not a pipeline: jq accepts empty input, so a failed request would look like a removal.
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

# settings FILTER [OPTION…]: applies a filter from settings.jq to the request.
settings() {
  filter=$1
  shift
  jq -c -L /db/lib "$@" "include \"settings\"; $filter" "$DB_REQUEST"
}

# write_settings: writes the desired settings to restart.json and live.json in DB_SCRATCH. Exits
# with 20 if they are invalid.
write_settings() {
  problem=$(settings 'first(problems)' -r)
  [ -z "$problem" ] || fail 20 InvalidConfig "$problem"
  settings 'config_file(is_reloadable | not)' -r > "$DB_SCRATCH/restart.json"
  settings 'config_file(is_reloadable)' -r > "$DB_SCRATCH/live.json"
  [ -s "$DB_CONFIG" ] || return 0

  # The result must not depend on the volume or on the pod's addresses.
  printf 'bind_addr = "127.0.0.1"\ndata_dir = "%s"\n' "$DB_SCRATCH" > "$DB_SCRATCH/local.hcl"
  if ! output=$(cd "$DB_SCRATCH" &&
    consul validate /db/lib/server.hcl local.hcl restart.json live.json 2>&1); then
    case $output in
      'Config validation failed: '*) ;;
      *) fail 31 ValidationFailed "consul validate did not complete: $output" ;;
    esac
    output=$(printf '%s' "${output#*: }" | tr -s '[:space:]' ' ' |
      sed -E 's/^failed to parse [a-z]+\.json: //; s/^1 error[^:]*: \* //; s/ $//')
    fail 20 InvalidConfig "Consul rejected spec.config: $output"
  fi
  output=$(printf '%s\n' "$output" | grep -vx 'Configuration is valid!') || return 0
  warn "Consul reported a warning about spec.config: $output"
}
