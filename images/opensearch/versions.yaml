# Engine versions, oldest first. The last one is the default. See ../README.md.
- {version: "2.19", tier: Preview}
