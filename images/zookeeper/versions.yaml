# Engine versions, oldest first. The last one is the default. See ../README.md.
- {version: "3.8", tier: Preview}
