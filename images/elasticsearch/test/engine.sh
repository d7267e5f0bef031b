# shellcheck shell=sh disable=SC2154
# Elasticsearch-specific tests, called by `extra`.

test_engine_features() { standalone stream-retention; }

test_engine_accounts() {
  shop << 'LINES'
403 PUT /_security/role/account-shop {"cluster": ["all"]}
403 POST /_security/api_key {"name": "for-ever"}
403 GET /.security/_search
LINES
  for member; do expect .changed "$member" account; done
  echo '401 GET /logs-1' | shop
}

test_engine_replicas() {
  # An index without replicas does not block restarts, and a read-only one does not block scaling.
  app PUT /single '{"settings": {"number_of_replicas": 0, "blocks.read_only": true}}'
  app PUT /pair '{"settings": {"number_of_replicas": 1}}'
  within 60 expect '.exit=="done"' "$a" rebalance
  # Replica counts that a user has chosen are kept.
  app GET /single,pair/_settings |
    jq -e 'map_values(.settings.index.number_of_replicas) == {single: "0", pair: "1"}'
  for member; do expect '.output.allowed|length==1' "$member" can-disrupt params.kind=restart; done
}
