name: ci

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # release.yml

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  run:
    name: ${{ matrix.part }} ${{ matrix.postgres }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360 # a release waits for this job, so only a hang may reach the limit
    strategy:
      fail-fast: false
      matrix:
        part: [test, faults]
        postgres: ["14", "15", "16", "17", "18", "19"]
        include:
          - part: lint # once, since it needs no server
          - part: test # docker-compose.yml runs once, since it brings its own PostgreSQL
            postgres: "17"
            engine: unix:///var/run/docker.sock
    env:
      RELAY_TEST_DOCKER_HOST: ${{ matrix.engine }}
      RELAY_TEST_RUN: full
      RELAY_TEST_POSTGRES_MAJOR: ${{ matrix.postgres }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # .ci/api and TestUpgrade build the releases
      - uses: ./.github/actions/go
      # The tools that .ci/run builds, kept for as long as their versions, which stand in these files, stay the same.
      - uses: actions/cache@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
        with:
          path: ~/.cache/relay-ci
          key: relay-ci-${{ matrix.part }}-${{ runner.os }}-${{ runner.arch }}-${{ hashFiles('.ci/run', '.ci/packages/*', '.ci/bun/*') }}
      - run: bash .ci/run ${{ matrix.part }}

  # Users may build with the oldest Go that go.mod allows.
  oldest-go:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version-file: go.mod
      - run: go vet ./...
