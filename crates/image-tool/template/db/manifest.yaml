# The image's capabilities. Omitted fields use the defaults in SPEC §3.
# Declare only what the verbs implement.
standard: "0.2"
engine: @NAME@
version: 1.0.0
components:
  - name: data
    leader: none                        # one: a single leader accepts writes (also set elections, membership.quorum)
    members: {min: 1, default: 3, max: 9}
    minimumMemoryBytes: 67108864        # the smallest limit with which a member works, as you measured it
elections: none                         # engine: built-in elections; agent: agents elect, and the engine starts fenced
# durability: [{level: Quorum, confirms: flushed}]
membership: {change: one, start: parallel, quorum: false}
ports:
  - {name: client, port: 4500, purpose: client}
volumes:
  - {name: data, path: /data}           # keep the engine's data in a subdirectory, e.g. /data/db
config:
  log_level: {type: string, apply: restart, default: info, example: debug, enum: [info, debug], description: Log level.}
secrets:
  - {name: app}
binding:
  type: @NAME@
  port: client
  username: app
  passwordSecret: app
  uri: "@NAME@://{username}:{password}@{hosts}"
stop: {sequence: [{signal: SIGTERM, seconds: 30}]}
security: {uid: 10001}
