# Engine versions, oldest first. The last one is the default. See ../README.md.
- {version: "4.1", tier: Preview, vendorImage: "rabbitmq:4.1", args: {RABBITMQ_VERSION: 4.1.3}}
- {version: "4.2", tier: Preview, vendorImage: "rabbitmq:4.2", args: {RABBITMQ_VERSION: 4.2.5}}
