# Engine versions, oldest first. The last one is the default. See ../README.md.
- version: "7.6"
  tier: Untested
  vendorImage: docker.io/couchbase/server:7.6.13
