CREATE KEYSPACE "Kinds" WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3};
USE "Kinds";
CREATE TYPE "Pair" (a int, b text);
CREATE TABLE "All" (p int, c text, s int static, f double, at timestamp, d duration, e text,
  l list<int>, m map<text, int>, t set<int>, z frozen<set<int>>, u "Pair", v vector<float, 2>,
  PRIMARY KEY (p, c));
CREATE INDEX ON "All" (e) USING 'sai';
CREATE TABLE counts (p int PRIMARY KEY, n counter, o counter);
INSERT INTO "All" (p, c, s, f, at, d, e, l, m, t, z, u, v) VALUES (1, '', 2, NaN,
  900000000000000000, 1mo2d, '', [2, 1, 2], {'a': 1}, {1}, {3}, {b: 'x'}, [1, 2]) USING TIMESTAMP 5;
UPDATE "All" USING TTL 99999 AND TIMESTAMP 7 SET m['b'] = 2, f = -0.0, l = l + [3], u.a = 4
  WHERE p = 1 AND c = '';
UPDATE "All" SET l = l + [4] WHERE p = 1 AND c = '';
INSERT INTO "All" (p, c) VALUES (1, 'only a key');
INSERT INTO "All" (p, s) VALUES (2, 3);
UPDATE counts SET n = n - 4, o = o + 0 WHERE p = 1;
CREATE TABLE backlot.misplaced (p int PRIMARY KEY);
CREATE ROLE reader WITH LOGIN = true AND PASSWORD = 'not-in-backups';
GRANT SELECT ON counts TO reader;
