# Engine versions, oldest first. The last one is the default. See ../README.md.
- version: "2.11"
  tier: Preview
  vendorImage: docker.io/opensearchproject/opensearch:2.11.1
  fixture: true
  args: {VERSION: 2.11.1}
- version: "2.19"
  tier: Preview
  vendorImage: docker.io/opensearchproject/opensearch:2.19.4
  fixture: true
  args: {VERSION: 2.19.4}
