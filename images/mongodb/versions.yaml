# Engine versions, oldest first. The last one is the default. See ../README.md.
- version: "7.0"
  tier: Preview
  vendorImage: docker.io/library/mongo:7.0
  args: {MONGODB_VERSION: 7.0.34}
- version: "8.0"
  tier: Preview
  vendorImage: docker.io/library/mongo:8.0
  args: {MONGODB_VERSION: 8.0.23}
