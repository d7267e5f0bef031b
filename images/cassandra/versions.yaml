# Engine versions, oldest first. The last one is the default. See ../README.md.
- {version: "5.0", tier: Preview}
