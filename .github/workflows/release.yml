# A tag vX.Y.Z publishes signed images and the chart, and drafts a release with the CLI, SBOMs and checksums.
# Set the same version in Cargo.toml first. The repository variables REGISTRY_HOST and REGISTRY_PATH are the destination.
# A registry other than GitHub's also needs the secrets REGISTRY_USER and REGISTRY_PASSWORD.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  publish:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: write # the release
      packages: write # images and chart
      id-token: write # keyless signatures
    env:
      REGISTRY: ${{ vars.REGISTRY_HOST }}/${{ vars.REGISTRY_PATH }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      # Helm and cosign also use this login.
      - uses: docker/login-action@v3
        if: vars.REGISTRY_HOST
        with:
          registry: ${{ vars.REGISTRY_HOST }}
          username: ${{ secrets.REGISTRY_USER || github.actor }}
          password: ${{ secrets.REGISTRY_PASSWORD || github.token }}
      - run: make dist
      - run: make push REGISTRY="$REGISTRY" VERSION="${GITHUB_REF_NAME#v}" PLATFORMS=linux/amd64,linux/arm64
      - run: make sign
      - uses: softprops/action-gh-release@v2
        with:
          draft: true
          fail_on_unmatched_files: true
          files: |
            target/dist/*
            target/push/published.txt
