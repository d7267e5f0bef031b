# A database for tests: an engine that elects its leader itself.
standard: "0.1"
engine: fake
version: 1.0.0
components:
  - name: data
    leader: one
    members: {min: 1, default: 3, max: 9}
    minimumMemoryBytes: 16777216
    ids: {min: 1, max: 1000}
  - name: extra
    joins: data
    members: {min: 0, default: 0, max: 3}
    minimumMemoryBytes: 16777216
    ids: {min: 1001, max: 2000}
elections: engine
durability:
  - {level: Quorum, confirms: flushed}
membership:
  change: one
  start: parallel
  quorum: true
roll: {order: leaderLast}
ports:
  - {name: client, port: 7000, purpose: client}
volumes:
  - {name: data, path: /data}
secrets:
  - name: admin
binding:
  type: fake
  port: client
  username: admin
  passwordSecret: admin
  uri: "fake://{username}:{password}@{host}:{port}"
  extra:
    hosts: "{hosts}"
startup: {maxSeconds: 30}
stop:
  sequence:
    - {signal: SIGTERM, seconds: 5}
poll: {seconds: 2} # every second would take 1 % of a slow core
security:
  uid: 10001
verbs:
  found: {engine: running, timeoutSeconds: 20}
config:
  greeting:
    {type: string, example: hi, apply: live, default: hello, description: Answered to HELLO.}
  cacheSize:
    {type: bytes, example: 2Mi, apply: restart, minimum: 1024, maximum: 1073741824, default: 1Mi, description: Shown by INFO.}
  pageSize:
    {type: integer, apply: immutable, minimum: 512, maximum: 65536, default: 4096, description: Fixed when the cluster is founded.}
  maxClients:
    {type: integer, apply: live, minimum: 1, maximum: 10000, default: 100, raiseFirstOn: followers, description: Shown by INFO.}
  misbehave:
    type: string
    apply: live
    description: >-
      Comma-separated VERB:HOW[:TIMES]. HOW is hang, crash, garbage, huge, flood, refuse, fail, unknown, later, pending, slow, lie or orphan.
