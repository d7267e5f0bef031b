# Converts the settings in a request to Consul's JSON configuration.

# Whether a reload applies this key.
def is_reloadable:
  startswith("limits.request_limits.") or IN("limits.http_max_conns_per_client", "log_level",
    "raft_snapshot_interval", "raft_snapshot_threshold", "raft_trailing_logs");

# Consul does not convert types. Booleans, numbers, lists and quoted strings are read as JSON.
def typed:
  if type == "string" and test("^(true|false|-?(0|[1-9][0-9]*)(\\.[0-9]+)?|[\\[\"].*)$")
  then . as $text | try fromjson catch $text
  else . end;

def entries:
  .settings | to_entries[] | select(.value | has("value")) | {key, value: (.value.value | typed)};

# The text of a configuration file with the selected keys. Dollar signs are escaped, because the
# agent substitutes secrets in rendered files.
def config_file(selected):
  reduce (entries | select(.key | selected)) as {$key, $value}
    ({}; setpath($key | split("."); $value))
  | tojson | gsub("\\$"; "\\u0024");

# Lower limits would reject the verbs' own requests.
def minimums: {
  "limits.http_max_conns_per_client": 10,
  "limits.request_limits.read_rate": 500,
  "limits.request_limits.write_rate": 100
};

# Messages for invalid settings that `consul validate` does not detect.
def problems:
  [entries] | map(.key) as $keys | .[] | .value as $value | .key as $key
  | ($key | ascii_downcase) as $name | minimums[$name] as $minimum
  | if any($keys[]; startswith($key + ".")) then
      "spec.config sets both \($key) and a key below it. Remove \($key)"
    # Consul also reads a list with one object as a section, which could contain reserved keys.
    elif any($value | ..; type == "object") and ($name | IN("checks", "config_entries.bootstrap",
      "services", "ui_config.metrics_proxy.add_headers", "watches") | not) then
      "the value of \($key) contains an object. Set each field as its own key: \($key).FIELD"
    elif $name == "log_level"
      and ($value | tostring | test("^(trace|debug|info|warn|err|error)$"; "i") | not) then
      "log_level must be trace, debug, info, warn or error"
    elif $minimum and ($value | type == "number" and . >= 0 and . < $minimum) then
      "\($key) must be at least \($minimum), because a lower limit can block health checks"
    else empty end;

# The changed keys, including removed ones, that a reload does not apply.
def pending_restart:
  (.config // {}) as $desired | (.appliedConfig // {}) as $applied
  | $desired + $applied | keys | map(select($desired[.] != $applied[.] and (is_reloadable | not)));
