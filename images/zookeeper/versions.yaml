# Engine versions, oldest first. The last one is the default. See ../README.md.
- version: "3.8"
  tier: Preview
  vendorImage: docker.io/library/zookeeper:3.8
  args: {ZOOKEEPER_VERSION: 3.8.6}
- version: "3.9"
  tier: Preview
  vendorImage: docker.io/library/zookeeper:3.9
  args: {ZOOKEEPER_VERSION: 3.9.6}
