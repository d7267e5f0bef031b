# Engine versions, oldest first. The last one is the default. See ../README.md.
- {version: "2.11", tier: Preview, args: {VERSION: 2.11.1}}
- {version: "2.19", tier: Preview, args: {VERSION: 2.19.4}}
