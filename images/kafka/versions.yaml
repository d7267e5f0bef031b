# Engine versions, oldest first. The last one is the default. See ../README.md.
- version: "4.3"
  tier: Preview
  vendorImage: docker.io/apache/kafka:4.3.2
  args: {KAFKA_VERSION: 4.3.2}
- version: "4.4"
  tier: Preview
  vendorImage: docker.io/apache/kafka:4.4.0
  args: {KAFKA_VERSION: 4.4.0}
