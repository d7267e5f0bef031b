# shellcheck shell=sh
# Imports from a plain server in the same container.
export DB_ENGINE_NAME=new DB_PARAM_PORT=9501 DB_REQUEST=/dev/null
for name in app admin; do set_secret $name/current "$(cat /proc/sys/kernel/random/uuid)"; done
request() {
  url=localhost:$1/v1/$3 token=$2
  shift 3
  curl -sS --fail-with-body -H "X-Consul-Token: $token" "$@" "$url"
}
at_source() { request 9500 root "$@"; }
at_target() { request 8500 "$(cat "$DB_SECRETS/app/current")" "$@"; }
put() { at_source "$1" -X PUT --data-binary "${2-}" > reply || fail "$1: $(cat reply)"; }
delete() { at_source "$1" -X DELETE > reply; }
# use_token NAME [RULE]: the token can read everything that the rule does not deny.
use_token() {
  rules=$(printf '%s_prefix "" { policy = "read" }\n' agent key node query service)
  put acl/policy "$(jq -n --arg Name "$1" --arg Rules "$rules ${2-}" '$ARGS.named')"
  put acl/token "{\"Policies\": [{\"Name\": \"$1\"}]}"
  set_secret import/password "$(jq -r .SecretID reply)"
}

consul agent -dev -node old -http-port 9500 -https-port 9501 -server-port 9300 \
  -serf-lan-port 9301 -log-level warn -hcl 'limits { kv_max_value_size = 1000000 }
  acl { enabled = true, default_policy = "deny", tokens { initial_management = "root" } }
  tls { https { cert_file = "source.crt", key_file = "source.key" } }' > source.log 2>&1 &
/db/verbs/found > found.log 2>&1 || fail "$(cat found.log)"
consul agent -config-file /db/lib/server.hcl -datacenter new -node db-0 -bind 127.0.0.1 \
  -hcl 'performance { raft_multiplier = 1 }' > target.log 2>&1 &
eventually at_source acl/token/self
eventually at_target catalog/nodes

head -c 524288 /dev/urandom > large
put 'kv/large/a%20%3F%25?flags=18446744073709551615' @large
put 'kv/flags?flags=18446744073709551615' value
for key in folder/ doomed hidden; do put kv/$key; done
for batch in $(seq 20); do
  put txn "$(jq -n "[range(64) | {KV: {Verb: \"set\", Key: \"/ü//../$batch/\\(.)\",
    Value: @base64}}]")"
done
put catalog/register '{"Node": "external", "Address": "192.0.2.1", "NodeMeta": {"empty": ""},
  "ID": "40e4a748-2192-161a-0510-9bf59fe950b5", "TaggedAddresses": {"wan": "192.0.2.2"},
  "Service": {"ID": "web-1", "Service": "web", "Port": 80, "Tags": ["a"], "Meta": {"b": "c"},
    "Weights": {"Passing": 3, "Warning": 0}},
  "Checks": [{"CheckID": "node", "Name": "node"}, {"CheckID": "web", "ServiceID": "web-1",
    "Status": "passing", "Definition": {"HTTP": "http://192.0.2.1", "Interval": "10s"}}]}'
put agent/service/register '{"Name": "local"}'
at_source query -d '{"Name": "web", "Token": "root", "Service": {"Service": "web"}}' > reply
at_source query -d '{"Template": {"Type": "name_prefix_match"}, "Service": {"Service": "a"}}' \
  > reply

for token in '' anonymous wrong; do
  set_secret import/password "$token"
  blocked 'ACL token'
done
for rule in 'key "hidden"' 'key_prefix ""' 'node "external"' 'service "web"' 'query "web"'; do
  use_token "${rule% *}" "$rule { policy = \"deny\" }"
  blocked 'ACLs hide'
done
use_token reader
step check 'run a Consul agent.*2 prepared queries'
test_ssl_modes 9500
blocked limits.memory DB_MEMORY_BYTES=135000000
echo >> large
put kv/larger @large
put config '{"Kind": "service-defaults", "Name": "web"}'
put catalog/register '{"Node": "DB-0", "Address": "192.0.2.1"}'
blocked 'service-defaults.*kv_max_value_size.*name of a member'
delete kv/larger
echo '{"params": {"options": {"parts": "keys,queries"}}}' > request
step compare ^0 DB_REQUEST=/tmp/request
delete config/service-defaults/web
put catalog/deregister '{"Node": "DB-0"}'
put kv/%ff
blocked UTF-8
delete kv/%ff

at_target kv/own -X PUT > reply
step finalize '^22.*has data'
at_target kv/own -X DELETE > reply
put session/create
session=$(jq -r .ID reply)
put "kv/lock?acquire=$session"
step finalize '^31.*still locks'
put "session/destroy/$session"
detects_write put kv/hidden changed
detects_write delete kv/doomed
detects_write put catalog/register '{"Node": "late", "Address": "192.0.2.3"}'
complete_import

for side in at_source at_target; do
  for path in 'kv/?recurse&pretty' 'health/service/web?pretty' 'catalog/node/late?pretty'; do
    $side "$path"
  done | grep -Ev '"([A-Za-z]+Index|Datacenter)"' > $side
done
diff at_source at_target
same "$(at_target query/web/execute | jq -r .Service)" web
same "$(at_target query | jq -c 'map(.Token)')" '["",""]'
same "$(at_target catalog/services | jq -c keys)" '["consul","web"]'
