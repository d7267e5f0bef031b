# Engine versions, oldest first. The last one is the default. See ../README.md.
# The first row is the previous patch release, from which the upgrade tests start.
- version: "5.0.8"
  tier: Preview
  vendorImage: docker.io/library/cassandra:5.0.8
  args: {CASSANDRA_RELEASE: 5.0.8}
- version: "5.0"
  tier: Preview
  vendorImage: docker.io/library/cassandra:5.0
  args: {CASSANDRA_RELEASE: 5.0.9}
