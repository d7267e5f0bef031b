# Engine versions, oldest first. The last one is the default. See ../README.md.
- {version: "4.1", tier: Preview}
