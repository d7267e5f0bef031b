# What this image claims. A field that is left out has its default; SPEC §3 lists them all. Claim only what the verbs keep.
standard: "0.2"
engine: @NAME@
version: 1.0.0
components:
  - name: data
    leader: none                        # one: a leader takes the writes (then also elections, membership.quorum)
    members: {min: 1, default: 3, max: 9}
    minimumMemoryBytes: 67108864        # the smallest limit with which a member works, as you measured it
elections: none                         # engine: it elects its leader itself; agent: it cannot, and starts fenced
# durability: [{level: Quorum, confirms: flushed}]
membership: {change: one, start: parallel, quorum: false}
ports:
  - {name: client, port: 4500, purpose: client}
volumes:
  - {name: data, path: /data}           # the engine's data goes into a folder of it, e.g. /data/db
config:
  log_level: {type: string, apply: restart, default: info, example: debug, enum: [info, debug], description: Level of the log.}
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
