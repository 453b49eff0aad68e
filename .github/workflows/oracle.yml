# CI runs a few fixed seeds of test/oracle. This runs new ones each night: 40 cover every pair of set-up values. With --short-path,
# relay treats every table as a large one, as it does in production. With --migrations, it must give way to ALTER TABLE.
# test/careless, test/chaos and the test of the alerts get new seeds here, too.
name: oracle

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  rounds:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        flags:
          - --rounds 40
          - --short-path --rounds 40 # the audit in slices, on every set-up; most of them still repair on the long path
          - --short-path --seconds 1200 --only random-uuid,default-table
          - --short-path --migrations --seconds 1200
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/go
      - run: go run ./test/oracle ${{ matrix.flags }} --parallel 2 2>&1 | tee "$RUNNER_TEMP/oracle.log"
        shell: bash # with pipefail
      - name: How to repeat a failure
        if: failure()
        run: |
          {
            echo "A seed fixes the set-up and the steps of a round, not their timing, so a failure may need several runs."
            echo '```'
            echo "git checkout $GITHUB_SHA"
            sed -n -e 's/^PostgreSQL [0-9]*$/# with &/p' -e 's/^repeat: //p' "$RUNNER_TEMP/oracle.log"
            echo '```'
          } | tee -a "$GITHUB_STEP_SUMMARY"

  promotions:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/go
      - run: go run ./test/failover --promotions 40 --short-path
      - run: go run ./test/failover --promotions 20 --short-path --migrations

  careless:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/go
      # A failed round prints the command that repeats it.
      - run: go test ./test/careless -v -timeout 50m -parallel 6 -duration 30m

  consumers:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/go
      - run: sudo apt-get -qq update && sudo apt-get -qq install -y --no-install-recommends pgbouncer
      - run: go build -o "$RUNNER_TEMP/chaos" ./test/chaos
      # Each round prints its seed, and only a failed one leaves its logs.
      - run: |
          mkdir "$RUNNER_TEMP/logs"
          while [ "$SECONDS" -lt 1800 ]; do
            PATH=$PATH:/usr/sbin "$RUNNER_TEMP/chaos" --consumers --seconds 30 --logs "$RUNNER_TEMP/logs"
          done
        shell: bash # ends at the first failure
      - name: The log of the failed round
        if: failure()
        run: cat "$RUNNER_TEMP"/logs/chaos-consumers-*[0-9].log

  alerts:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/go
      # A round is named for its seed, which -seed repeats.
      - run: go -C deploy test -run TestNoEventIsLateInSilence -v -timeout 50m -duration 30m
      - name: The logs of the failed rounds
        if: failure()
        run: cat /tmp/relay-silence-*/chaos-consumers-*[0-9].log

  faults:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/go
      # Each run of chaos prints its seed.
      - run: RELAY_TEST_RUN=full RELAY_TEST_MAJORS=19 bash .ci/run faults
