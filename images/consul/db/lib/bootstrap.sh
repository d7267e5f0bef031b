# Shared by `found` and `restore`. A temporary server on loopback initializes a data directory,
# which is then renamed.
# shellcheck shell=sh
. /db/lib/consul.sh

# ask METHOD PATH [OPTION…]: calls that server without a timeout and sets `reply`. Exits on errors.
ask() {
  reply=$(api localhost "$@" -m 0) ||
    fail 30 ConsulRefused "Consul API request $1 $2 failed: ${reply:-Consul exited}"
}

# begin FOLDER: starts the server, and waits until it accepts the admin token.
begin() {
  new=$1
  rm -rf "$new"
  printf '{"acl": {"tokens": {"initial_management": "%s"}}}' "$(cat "$(secret admin)")" \
    > "$DB_SCRATCH/admin.json"
  GOMEMLIMIT=$(heap) TMPDIR=$new consul agent -config-file=/db/lib/server.hcl -bootstrap \
    -config-file="$DB_SCRATCH/admin.json" -datacenter="$DB_ENGINE_NAME" -node="$DB_SELF_ID" \
    -data-dir="$new" -bind=127.0.0.1 -client=127.0.0.1 -log-level=warn \
    -hcl='performance = { raft_multiplier = 1 }' 9>&- &
  server=$!
  trap 'kill $server 2> /dev/null || :; wait $server || :' EXIT
  until api localhost GET acl/token/self > /dev/null 2>&1; do
    kill -0 $server 2> /dev/null ||
      fail 30 ConsulEnded "Consul exited while initializing its data. Check the log of $DB_SELF_ID"
    sleep 0.3
  done
}

# create_app_token: creates the binding's token, with application but not operator permissions.
create_app_token() {
  jq -n '{Name: "application", Rules: ("agent_prefix \"\" { policy = \"read\" }\n" +
    (["event", "key", "node", "query", "service", "session"]
      | map("\(.)_prefix \"\" { policy = \"write\" }") | join("\n")))}' > "$DB_SCRATCH/policy.json"
  jq -n --rawfile app "$(secret app)" '{SecretID: $app | rtrimstr("\n"), Description: "app",
    Policies: [{Name: "application"}]}' > "$DB_SCRATCH/token.json"
  ask GET acl/policies
  printf '%s' "$reply" | jq -e 'any(.Name == "application")' > /dev/null ||
    ask PUT acl/policy -d "@$DB_SCRATCH/policy.json"
  ask PUT acl/token -d "@$DB_SCRATCH/token.json"
}

# finish FOLDER [PATH…]: stops the server, removes the paths, and moves the data to FOLDER.
finish() {
  folder=$1
  shift
  kill $server
  wait $server || :
  rm -rf "$new/serf" "$@" # Serf knows this member as 127.0.0.1.
  sync
  mv -T "$new" "$folder"
  sync
}
