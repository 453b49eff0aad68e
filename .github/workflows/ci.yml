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
        # A pull request gets the long run on the oldest and the newest major. main and tags get the full run on each.
        postgres: ${{ fromJSON(github.event_name == 'pull_request' && '["14", "19"]' || '["14", "15", "16", "17", "18", "19"]') }}
        include:
          - part: lint # once, since it needs no server
          - part: test # docker-compose.yml runs once, since it brings its own PostgreSQL
            postgres: "19"
            engine: unix:///var/run/docker.sock
    env:
      RELAY_TEST_DOCKER_HOST: ${{ matrix.engine }}
      RELAY_TEST_RUN: ${{ github.event_name == 'pull_request' && 'long' || 'full' }}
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
      # .ci/run leaves the next three steps out, because it also runs on contributors' machines.
      - name: Allow user namespaces, for the tests that drop packets
        if: matrix.part == 'test'
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - name: Install zsh and fish, for the tests of completion
        if: matrix.part == 'test'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends zsh fish
      # A downloaded server lacks pg_dump and pg_upgrade, so their tests use an installed one. The other jobs have the
      # runner's, which is older than 17 and loses its slots in pg_upgrade.
      - name: Install PostgreSQL 17, whose pg_upgrade keeps a slot
        if: matrix.part == 'test' && matrix.postgres == '17'
        run: |
          sudo /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
          sudo apt-get install --yes --no-install-recommends postgresql-17
          echo RELAY_SANDBOX_POSTGRES=/usr/lib/postgresql/17/bin >>"$GITHUB_ENV"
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
