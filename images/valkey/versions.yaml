# Engine versions, oldest first. The last one is the default. See ../README.md.
- {version: "9.0", tier: Preview, vendorImage: "docker.io/valkey/valkey:9.0-trixie",
   args: {ENGINE: valkey, PACKAGE_VERSION: 9.0.3}}
- {version: "9.1", tier: Preview, vendorImage: "docker.io/valkey/valkey:9.1-trixie",
   args: {ENGINE: valkey, PACKAGE_VERSION: 9.1.0}}
