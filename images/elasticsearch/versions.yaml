# Engine versions, oldest first. The last one is the default. See ../README.md.
- version: "8.18"
  tier: Preview
  vendorImage: docker.io/library/elasticsearch:8.18.0
  fixture: true
  args: {VERSION: 8.18.0}
- version: "8.19"
  tier: Preview
  vendorImage: docker.io/library/elasticsearch:8.19.21
  fixture: true
  args: {VERSION: 8.19.21}
