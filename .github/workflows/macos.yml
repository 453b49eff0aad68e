# The README's first two commands, on a Mac as a newcomer has it. Everything else runs on Linux, in ci.yml.
name: macos

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: macos-${{ github.ref }}
  cancel-in-progress: true

jobs:
  readme:
    runs-on: macos-15
    timeout-minutes: 60
    env:
      CI: "false" # otherwise a missing PgBouncer fails its tests
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/go
      - run: go run ./demo
      - run: go test ./...
