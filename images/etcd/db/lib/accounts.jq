# An account consists of a role and one user per password. Applications can access every key, so
# metadata is stored in role names, which only root can list:
#   backlot:account:NAME        holds the permissions
#   backlot:password:USER:SUM   the user belongs to an account and, if it exists, has this password
#   backlot:view:CLUSTER:NUMBER the view that last changed the accounts
# Requests are [path, body]. The plan can be interrupted at any step, so revocations come first.
def by_user($text; file; value): [$text | split("\n")[] | split(" ") | select(length > 1)
  | {key: (file | split("/account.")[-1] | split("/") | join("_")), value: value}] | from_entries;
def is_pattern: .name | rtrimstr("*") | contains("*") | not;
def keys_named:
  if . == "*" then {key: "\u0000", range_end: "\u0000"}
  elif endswith("*") then {key: .[:-1], range_end: (.[:-1] | explode | .[-1] += 1 | implode)}
  else {key: .} end | map_values(@base64);
# READ is the default, which etcd leaves out.
def rights: [.grants[]? | select(is_pattern)] | group_by(.name) | map(
  (.[0].name | keys_named) + if any(.access == "Write") then {permType: "READWRITE"} else {} end);

$request[0] as $request | ($lists[0].users // []) as $users | ($lists[1].roles // []) as $roles
| def noted($kind): [$roles[] | select(startswith("backlot:\($kind):"))];
noted("password") as $notes | noted("account") as $held | noted("view") as $views
| ($users - ($notes | map(split(":")[2]))) as $unmanaged | ($users - $unmanaged) as $made
| def questions: ($held[] | ["role/get", {role: .}]), ($made[] | ["user/get", {name: .}]);
def plan:
  ([$held + $made, $details] | transpose | map({key: .[0], value: .[1]}) | from_entries) as $has
  | by_user($sums; .[-1]; .[0][:32]) as $sum | by_user($passwords; .[0]; .[1]) as $password
  | [$request.accounts[]? | select(.drop | not) | .role = "backlot:account:\(.username)"
    | .rights = rights | .had = ($has[.role].perm // []) | .twins = [.username + ("_a", "_b")]
  ] as $accounts
  | [$accounts[] | {username, role, user: (.twins - $unmanaged)[]} | select($sum[.user])
    | .note = "backlot:password:\(.user):\($sum[.user])" | .isNoted = ([.note] - $notes == [])
    | .isThere = (.isNoted and $has[.user] != null)
    | .roles = [select(.isThere) | $has[.user].roles[]?]] as $logins
  | [
    (($made - [$logins[] | select(.isThere).user])[] | ["user/delete", {name: .}]),
    ($logins[] | {name: .user, role: (.roles - [.role])[]} | ["user/revoke", .]),
    (($notes + $held - [$logins[].note, $accounts[].role])[] | ["role/delete", {role: .}]),
    # Keep read access while write access is added.
    ($accounts[] | {role} + (.had - .rights - (.rights | map(del(.permType))) | map(del(.permType))
      | unique[]) | ["role/revoke", .]),
    ($accounts[] | (select($has[.role] | not) | ["role/add", {name: .role}]),
      ({name: .role, perm: (.rights - .had)[]} | ["role/grant", .])),
    ($logins[] | (select(.isNoted | not) | ["role/add", {name: .note}]),
      (select(.isThere | not) | ["user/add", {name: .user, password: $password[.user]}]),
      (select([.role] - .roles != []) | ["user/grant", {user, role}]))
  ] as $steps
  | "backlot:view:\($request.cluster.uid):" as $own
  # Compare as strings, because jq would round these numbers.
  | ([$views[] | select(startswith($own)) | ltrimstr($own)] | max_by([length, .]) // "0") as $newest
  | ($ENV.DB_PARAM_GENERATION // $newest) as $view | ["\($own)\($view)"] as $claim
  | {
    isStale: ([$view, $newest] | map([length, .]) | .[0] < .[1]),
    steps: ([select($steps != []) | (($claim - $views)[] | ["role/add", {name: .}]),
      (($views - $claim)[] | ["role/delete", {role: .}])] + $steps),
    refused: ([
      ($accounts[] | {(.username): (
        (.grants[]? | select(is_pattern | not)
          | "invalid grant on keys \(.name): * is allowed only at the end"),
        ((.twins - (.twins - $unmanaged))[]
          | "etcd user \(.) already exists and is not managed by Backlot. Choose another name"))})
    ] | add // {})
  };
if $for == "questions" then questions else plan end
