# Plans the API requests that reconcile the accounts. An account consists of the policy
# backlot-account-NAME and one token per password, whose secret ID is that password. The policy
# backlot-accounts has no rules. Its description records the last cluster view that made a change.
#
# Inputs: $request, $tokens, $policies (with their rules) and $passwords (lines of `FILE PASSWORD`).
# Each step is [method, path, body]. The plan can be interrupted, so revocations come first.

def policy_name: "backlot-account-\(.username)";
def token_description: "Backlot account \(.username)";
def is_managed: .Description // "" | startswith("Backlot account ");
def is_token_id: test("^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$"; "i")
  and (startswith("00000000-0000-0000-0000-0000000000") | not);

def is_prefix: .name | endswith("*");
def stem: .name | rtrimstr("*");
def is_valid: stem | contains("*") | not;
def covers($other):
  .kind == $other.kind
  and (.name == $other.name or is_prefix and (stem as $stem | $other | stem | startswith($stem)));

# Consul applies only the most specific rule, so a Read grant must not narrow a Write grant. "list"
# is "read" that also works with acl.enable_key_list_policy.
def rules:
  [.grants[]? | select(is_valid)] | map(select(.access == "Write")) as $writable
  | map(. as $grant | select(.access == "Write" or (any($writable[]; covers($grant)) | not))
    | ((.kind | rtrimstr("s")) + if is_prefix then "_prefix" else "" end) as $resource
    | (if .access == "Write" then "write" elif $resource == "key_prefix" then "list"
      else "read" end) as $policy
    | "\($resource) \(stem | tojson) { policy = \"\($policy)\" }\n")
  | unique | join("");

def passwords:
  "/account.\(.username)/" as $folder
  | [$passwords | split("\n")[] | split(" ") | select(length == 2 and (.[0] | contains($folder)))]
  | map(.[1]) | unique;

[$request[0].accounts[]? | select(.drop | not) | .passwords = passwords] as $accounts
| INDEX($policies[]; .Name) as $policy_by_name
| $tokens[0] as $tokens

# The tokens to keep, and the description of the token that has or will have each secret ID. Consul
# also rejects a secret ID that is the accessor ID of a token.
| INDEX($accounts[]; token_description) as $account_by_description
| [$tokens[] | .SecretID as $secret
  | select((is_managed | not) or IN($account_by_description[.Description].passwords[]?; $secret))
] as $kept
| (reduce ($accounts[] | {SecretID: .passwords[], Description: token_description}) as $token
  (INDEX($kept[]; .AccessorID | ascii_downcase) + INDEX($kept[]; .SecretID | ascii_downcase);
    .[$token.SecretID | ascii_downcase] //= $token)
) as $token_by_secret
| def token_for($password):
    token_description as $description | $token_by_secret[$password | ascii_downcase]
    | select(.Description == $description and .SecretID == $password);

[
  (($tokens - $kept)[] | ["DELETE", "acl/token/\(.AccessorID)"]),
  ($policies[] | select(.Name | startswith("backlot-account-") and (IN($accounts[] | policy_name)
    | not)) | ["DELETE", "acl/policy/\(.ID)"]),
  ($accounts[] | {Name: policy_name, Rules: rules} as $desired | $policy_by_name[policy_name]
    | if . == null then ["PUT", "acl/policy", $desired]
      elif .Rules != $desired.Rules or (.Datacenters | length) > 0 then
        ["PUT", "acl/policy/\(.ID)", $desired]
      else empty end),
  ($accounts[] | {Description: token_description, Policies: [{Name: policy_name}]} as $desired
    | token_for(.passwords[] | select(is_token_id))
    | if .AccessorID == null then ["PUT", "acl/token", $desired + {SecretID}]
      elif [.Policies[]? | {Name}] != $desired.Policies
        or any(.Roles, .ServiceIdentities, .NodeIdentities, .TemplatedPolicies; length > 0) then
        ["PUT", "acl/token/\(.AccessorID)", $desired]
      else empty end)
] as $steps

| $policy_by_name["backlot-accounts"] as $record
| "Last changed by cluster \($request[0].cluster.uid) in view " as $prefix
| ($record.Description // "" | if startswith($prefix) then ltrimstr($prefix) else "0" end) as $last
| ($ENV.DB_PARAM_GENERATION // $last) as $view
| {
  # Compare as strings, because jq would round these numbers.
  isStale: ([($view | length), $view] < [($last | length), $last]),
  steps: ([select($steps != [] and $view != $last)
    | ["PUT", "acl/policy\(if $record then "/" + $record.ID else "" end)",
      {Name: "backlot-accounts", Description: ($prefix + $view)}]] + $steps),
  refused: ([$accounts[] | . as $account | {(.username): (
    (.grants[]? | select(is_valid | not)
      | "invalid grant on \(.kind) \(.name): * is allowed only at the end"),
    (.passwords[] | . as $password
      | if is_token_id | not then "Consul does not accept the password as a token ID"
        elif [$account | token_for($password)] == [] then "another Consul token has this password"
        else empty end
      | . + ". Recreate the DatabaseAccount with a random UUID as its password"))}] | add // {})
}
