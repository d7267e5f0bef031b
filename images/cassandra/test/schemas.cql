CREATE KEYSPACE "true" WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
USE "true";
CREATE TYPE "list" ("true" int, "a""b" frozen<list<int>>);
CREATE TABLE "false" ("true" int, "false" int, l frozen<"list">, "is true" text,
  masked boolean MASKED WITH mask_replace(true), PRIMARY KEY ("true", "false"))
  WITH comment = 'true' AND CLUSTERING ORDER BY ("false" DESC);
INSERT INTO "false" ("true", "false", l, masked) VALUES (1, 2, {"true": 3}, false);
CREATE INDEX "true" ON "false" ("false");
CREATE TABLE readded (p int PRIMARY KEY, "true" int, "false" boolean);
INSERT INTO readded (p, "true", "false") VALUES (1, 1, true);
ALTER TABLE readded DROP "true";
ALTER TABLE readded ADD "true" int;
CREATE INDEX by_false ON readded ("false") USING 'sai';
CREATE FUNCTION "false" (a boolean) CALLED ON NULL INPUT RETURNS boolean
  LANGUAGE java AS 'return true;';
USE app;
CREATE TYPE extended (a int);
CREATE TYPE inner_key (a int);
CREATE TYPE outer_key (a frozen<inner_key>);
CREATE TABLE altered (p int, c frozen<outer_key>, v extended, PRIMARY KEY (p, c));
ALTER TYPE extended ADD l list<int>;
ALTER TYPE extended ADD z int;
ALTER TYPE inner_key ADD d duration;
INSERT INTO altered (p, c, v) VALUES (1, {a: {a: 1, d: 2h}}, {a: 1, l: [2], z: 3});
CREATE TABLE clusterings (p blob, a boolean, b float, c int, d double, e bigint, f timestamp,
  g uuid, h timeuuid, i smallint, j tinyint, k date, l time, m text, n text, o vector<float, 2>,
  q vector<text, 1>, r frozen<list<int>>, s inet, t varint, u decimal,
  PRIMARY KEY (p, a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, q, r, s, t, u))
  WITH CLUSTERING ORDER BY (a DESC, b ASC, c DESC);
INSERT INTO clusterings (p, a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, q, r, s, t, u)
  VALUES (0xffffffffffffffff0000000001, true, 1, 1, 1, 1, 1, uuid(), now(), 1, 1, '2020-01-01',
  '01:00:00', '', 'n', [1, 2], ['q'], [1], '::1', 1, 1);
DELETE FROM altered WHERE p = 2;
CREATE TABLE base (p int, b boolean, "true" int, PRIMARY KEY (p, b));
CREATE MATERIALIZED VIEW filtered AS SELECT p, b, "true" FROM base
  WHERE p IS NOT NULL AND b = true PRIMARY KEY (b, p);
INSERT INTO base (p, b, "true") VALUES (1, true, 2);
REVOKE ALL ON KEYSPACE app FROM app;
REVOKE CREATE ON ALL KEYSPACES FROM app;
GRANT SELECT ON base TO app;
