# Engine versions, oldest first. The last one is the default. See ../README.md.
- version: "3.6"
  tier: Preview
  vendorImage: gcr.io/etcd-development/etcd:v3.6.17
  args: {ETCD_VERSION: 3.6.17}
