# Engine versions, oldest first. The last one is the default. See ../README.md.
- {version: "4.0", tier: Preview, args: {VERSION: 4.0.2}}
- {version: "4.1", tier: Preview, args: {VERSION: 4.1.2}}
