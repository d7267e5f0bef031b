# shellcheck shell=sh disable=SC2154
# OpenSearch-specific tests, called by `extra`.

test_engine_features() {
  ./size-balance "$@"

  # Analysis, scripts, pipelines and changes by query.
  app PUT /_ingest/pipeline/p '{"processors": [{"grok":
    {"field": "t", "patterns": ["%{INT:n:int}"]}}]}'
  app PUT /logs-1/_mapping '{"properties": {"t": {"type": "text", "analyzer": "english"}}}'
  app PUT '/logs-1/_doc/1?refresh&pipeline=p' '{"t": "21 foxes"}'
  app POST '/logs-1/_update_by_query?q=t:fox&refresh' '{"script": "ctx._source.n *= 2"}'
  app POST '/_reindex?refresh' '{"source": {"index": "logs-1"}, "dest": {"index": "logs-2"}}'
  app POST /_search/template \
    '{"source": {"query": {"term": {"n": "{{n}}"}}}, "params": {"n": 42}}' |
    jq -e '.hits.total.value == 2'

  # Applications cannot change the cluster or access accounts. Transport requires a certificate.
  app PUT /_cluster/settings '{"persistent": {"cluster.metadata.a": 1}}' 2>&1 | grep 'Refused: 403'
  app PUT /.opendistro_security/_block/write 2>&1 | grep 'Refused: 403'
  app PUT /.opendistro-ism-config/_doc/1 '{}' 2>&1 | grep 'Refused: 403'
  app GET /.opendistro_security/_search | jq -e '.hits.hits == []'
  on "$b" openssl s_client -quiet localhost:9300 < /dev/null 2>&1 | grep 'alert.*certificate'
}

test_engine_accounts() {
  shop << 'LINES'
403 GET /_plugins/_security/api/internalusers
403 PUT /_plugins/_security/api/roles/account-shop {"cluster_permissions": ["*"]}
403 PUT /_ingest/pipeline/mine {"processors": []}
403 POST /_reindex {"source": {"index": "logs-2"}, "dest": {"index": "shop-3"}}
200 POST /_reindex {"source": {"index": "logs-1"}, "dest": {"index": "shop-3"}}
403 POST /_reindex {"source": {"index": "logs-1"}, "dest": {"index": "logs-2"}}
LINES
  app GET /_plugins/_security/api/internalusers 2>&1 | grep 'Refused: 403'
  # A password that the account changed itself is restored.
  shop << 'LINES'
200 PUT /_plugins/_security/api/account {"current_password":"secret-of-shop","password":"Zq8!xw_7v"}
401 GET /
LINES
  within 120 expect '.exit=="done"' "$b" account "accounts=$accounts" \
    params.generation="${view}1"
  # A member with an older generation does not revert accounts.
  expect '.error.message|test("latest DatabaseAccount")' "$b" account params.generation="${view}0"
  echo '200 GET /' | shop
  within 120 expect '.exit=="done"' "$b" account params.generation="${view}2"
  echo '401 GET /' | shop

  change_app_password '' '!Zq8'
  within 60 warns_about_binding true "$@"
  change_app_password '!Zq8' ''
  within 60 warns_about_binding false "$@"
}

# change_app_password OLD NEW: both are suffixes of the password in the binding.
change_app_password() {
  on "$b" python3 -c "import sys
sys.path.insert(0, '/db/lib')
from member import call
old, new = (open('/run/db/secrets/app/current').read().strip() + it for it in sys.argv[1:])
body = {'current_password': old, 'password': new}
call('/_plugins/_security/api/account', 'PUT', body, seconds=40, login='app:' + old)" "$@"
}

# warns_about_binding true|false MEMBER…
warns_about_binding() {
  expected=$1 && shift
  for each; do call "$each" health; done |
    jq -se "any(.[].result.warnings[]?; test(\"binding\")) == $expected"
}

test_engine_replicas() { ./stuck-primaries "$@"; }
