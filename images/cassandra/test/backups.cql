CREATE TABLE former (p int PRIMARY KEY, gone frozen<"Pair">, again int, "a;b" int)
  WITH comment = 'it''s;' AND cdc = true;
INSERT INTO former (p, gone, again, "a;b") VALUES (1, {a: 1}, 1, 1);
CREATE INDEX legacy ON "All" (f);
CREATE TABLE bulk (p blob, c int, v blob, n int, PRIMARY KEY (p, c)) WITH gc_grace_seconds = 0;
CREATE INDEX ON bulk (n) USING 'sai';
CREATE TABLE series (p int, c int, PRIMARY KEY (p, c))
  WITH compaction = {'class': 'TimeWindowCompactionStrategy'};
CREATE TABLE queue (p int, c int, PRIMARY KEY (p, c))
  WITH compaction = {'class': 'LeveledCompactionStrategy'};
CREATE KEYSPACE single WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
CREATE TABLE single.plain (p text, q int, v blob, PRIMARY KEY ((p, q)))
  WITH compression = {'enabled': false} AND compaction = {'class': 'UnifiedCompactionStrategy'};
REVOKE ALL ON KEYSPACE "Kinds" FROM backlot;
REVOKE ALL ON KEYSPACE single FROM backlot;
CREATE KEYSPACE owned WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 2};
