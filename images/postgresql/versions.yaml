# Engine versions, oldest first. The last one is the default. See ../README.md.
- version: "17"
  tier: Preview
  vendorImage: docker.io/library/postgres:17-trixie
  args: {SOURCE: debian, MAJOR: "17", PREVIOUS_MAJOR: ""}
- version: "18"
  tier: Preview
  vendorImage: docker.io/library/postgres:18-trixie
  args: {SOURCE: conda, MAJOR: "18"}
