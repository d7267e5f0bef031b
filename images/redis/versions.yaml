# Engine versions, oldest first. The last one is the default. See ../README.md.
- {version: "8.8", tier: Preview, vendorImage: "docker.io/library/redis:8.8-trixie",
   args: {ENGINE: redis, PACKAGE_VERSION: 8.8.0}}
