# Workflows only call make targets, so that every step can be reproduced locally.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      # The local cluster needs root. Socket paths in the cache folder must be short.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" BACKLOT_CACHE=/var/cache/backlot make test
