# Engine versions, oldest first. The last one is the default. See ../README.md.
- version: "1.14"
  tier: Preview
  vendorImage: docker.io/hashicorp/consul:1.14.11
  fixture: false
