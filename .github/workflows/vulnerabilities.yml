# A vulnerability is published on its own day, not with a commit, so this runs each night.
name: vulnerabilities

on:
  schedule:
    - cron: "43 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/go
      # What users run: the binary and the packages for applications, without the servers that only tests embed.
      - run: go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 . ./inbox ./outbox ./pipeline ./relaytest
