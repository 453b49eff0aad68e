# The rules of CONTRIBUTING.md that a machine can hold. golangci-lint v2; `.ci/run` pins the version.
version: "2"

run:
  timeout: 10m
  # Tests obey the same rules as the program.
  tests: true

issues:
  # Show everything: a cut-off list hides the second finding behind the first.
  max-issues-per-linter: 0
  max-same-issues: 0

linters:
  default: none
  enable:
    - contextcheck
    - depguard
    - errcheck
    - errorlint
    - exhaustive
    - forbidigo
    - gochecknoinits
    - gocritic
    - govet
    - ineffassign
    - noctx
    - nolintlint
    - revive
    - sloglint
    - staticcheck
    - unconvert
    - unused
    - usetesting

  settings:
    # The layers of docs/DESIGN.md, from the bottom up. A file obeys every rule that names it, and a folder that no rule names
    # counts as part of the delivery layer. A name is a prefix unless it ends in "$". Tests may import anything.
    depguard:
      rules:
        # These decide from their arguments alone, so a test can try every case: no I/O, lock or context.
        pure:
          files:
            - "!$test"
            - ${config-path}/checkpoint/**
            - ${config-path}/internal/consumer/schedule/**
            - ${config-path}/internal/evidence/{verdict,history}/**
            - ${config-path}/slot/{record,record_merge,record_rules}.go
          list-mode: strict
          allow: [
            cmp$, crypto/sha256$, encoding/json$, fmt$, maps$, slices$, strconv$, strings$, time$,
            github.com/jackc/pglogrepl$, github.com/relay/relay/internal/evidence/verdict$,
          ]

        # Applications link outbox, and every package's tests link the sandbox.
        leaves:
          files: ["!$test", "${config-path}/{checkpoint,docs,finding,outbox,internal/sandbox}/**"]
          list-mode: lax
          allow: [github.com/relay/relay/internal/limits$, github.com/relay/relay/internal/text/runbook$] # runbook: for the section of a code
          deny:
            - {pkg: github.com/relay/relay/, desc: this package imports no other of ours}

        inbox:
          files: ["!$test", "${config-path}/{inbox,internal/consumer/inboxdb,internal/consumer/inboxrow,internal/postgres/exposure,internal/text/sqlfix,internal/text/wildcard}/**"]
          list-mode: lax
          allow: [github.com/relay/relay/internal/consumer/inboxdb$, github.com/relay/relay/internal/consumer/inboxrow$, github.com/relay/relay/internal/limits$, github.com/relay/relay/internal/postgres/exposure$, github.com/relay/relay/internal/text/sqlfix$, github.com/relay/relay/internal/text/wildcard$, github.com/relay/relay/outbox$]
          deny:
            - {pkg: github.com/relay/relay/, desc: a consumer links nothing of the relay}

        inboxdb:
          files: ["!$test", "${config-path}/internal/consumer/inboxdb/**"]
          list-mode: lax
          allow: [github.com/relay/relay/internal/limits$]
          deny:
            - {pkg: github.com/relay/relay/, desc: a consumer's database does not know events}
            - {pkg: github.com/nats-io/, desc: a consumer's database does not know NATS}

        postgres:
          files: ["!$test", "${config-path}/{finding,outbox,replication,slot,internal/postgres,internal/text}/**"]
          list-mode: lax
          allow: [github.com/relay/relay/docs$, github.com/relay/relay/finding$, github.com/relay/relay/internal/postgres/, github.com/relay/relay/internal/text/, github.com/relay/relay/outbox$]
          deny:
            - {pkg: github.com/relay/relay/, desc: the basics and the packages of PostgreSQL import only the basics}
            - {pkg: github.com/nats-io/, desc: the basics and the packages of PostgreSQL do not know NATS}
            - {pkg: github.com/synadia-io/, desc: the basics and the packages of PostgreSQL do not know NATS}

        nats:
          files: ["!$test", "${config-path}/{publisher,stream}/**"]
          list-mode: lax
          allow: [github.com/relay/relay/finding$, github.com/relay/relay/internal/limits$, github.com/relay/relay/internal/text/, github.com/relay/relay/outbox$, github.com/relay/relay/stream$]
          deny:
            - {pkg: github.com/relay/relay/, desc: the packages of NATS import only the basics}
            - {pkg: github.com/jackc/pgx/, desc: the packages of NATS do not know PostgreSQL}

        servers:
          files: ["!$test", "${config-path}/internal/{diagnosis,servers}/**"]
          list-mode: lax
          deny:
            - {pkg: github.com/relay/relay/inbox$, desc: delivery is a layer above}
            - {pkg: github.com/relay/relay/internal/consumer/, desc: delivery is a layer above}
            - {pkg: github.com/relay/relay/pump$, desc: delivery is a layer above}

        delivery:
          files:
            - $all
            - "!$test"
            - "!${config-path}/{balance,demo,pipeline,relaytest,retention,test}/**"
            - "!${config-path}/internal/{app,evidence,health,setup,workflow}/**"
          list-mode: lax
          deny:
            - {pkg: github.com/relay/relay/internal/evidence/, desc: delivery does not depend on evidence}

        evidence:
          files:
            - $all
            - "!$test"
            - "!${config-path}/{balance,demo,pipeline,relaytest,retention,test}/**"
            - "!${config-path}/internal/{app,health,setup,workflow}/**"
          list-mode: lax
          deny:
            - {pkg: github.com/relay/relay/balance$, desc: the commands are a layer above}
            - {pkg: github.com/relay/relay/internal/health/, desc: the commands are a layer above}
            - {pkg: github.com/relay/relay/internal/setup, desc: the commands are a layer above}
            - {pkg: github.com/relay/relay/retention$, desc: the commands are a layer above}

        commands:
          files: [$all, "!$test", "!${config-path}/{demo,examples,pipeline,relaytest,test,internal/app}/**"]
          list-mode: lax
          deny:
            - {pkg: github.com/relay/relay/internal/workflow$, desc: only the entry points run a workflow}
            - {pkg: github.com/relay/relay/pipeline$, desc: pipeline is an entry point}

        examples:
          files: ["!$test", "${config-path}/examples/**"]
          list-mode: lax
          deny:
            - {pkg: github.com/relay/relay/internal/, desc: an example imports only what an application can}

        # Neither the binary nor an application that links a package of ours gets a server, a test library or the command line.
        production:
          files: [$all, "!$test", "!${config-path}/main.go", "!${config-path}/{demo,test,internal/sandbox}/**"]
          list-mode: lax
          deny:
            - {pkg: github.com/compose-spec/, desc: for tests only}
            - {pkg: github.com/fergusstrange/embedded-postgres, desc: for tests only}
            - {pkg: github.com/google/go-cmp, desc: for tests only}
            - {pkg: github.com/nats-io/nats-server/, desc: for tests only}
            - {pkg: github.com/relay/relay/internal/app$, desc: only main runs the command line}
            - {pkg: github.com/relay/relay/internal/sandbox$, desc: for tests only}
            - {pkg: github.com/relay/relay/relaytest$, desc: for tests only}
            - {pkg: github.com/relay/relay/test/, desc: for tests only}
            - {pkg: go.uber.org/goleak, desc: for tests only}

        testing:
          files: [$all, "!$test", "!${config-path}/{demo,relaytest,test,internal/sandbox}/**"]
          list-mode: lax
          deny:
            - {pkg: testing, desc: for tests only}

        main:
          files: ["${config-path}/main.go"]
          list-mode: strict
          allow: [context$, os$, github.com/relay/relay/internal/app$]

    # A case that is left out must be a decision: a default counts as one.
    exhaustive:
      default-signifies-exhaustive: true

    forbidigo:
      analyze-types: true
      forbid:
        # Not only in tests: a sleep is deaf to its context, wherever it is.
        - pattern: ^time\.Sleep$
          pkg: ^time$
          msg: "in tests synctest, a signal or a wait with a limit; elsewhere a timer in a select with ctx.Done()"
        # Only in checkpoint; the exclusion below lets all others.
        - pattern: ^time\.(After|AfterFunc|NewTicker|NewTimer|Now|Since|Tick|Until)$
          pkg: ^time$
          msg: "checkpoint is pure: no clock"
        - pattern: ^pgconn\.PgConn\.ExecBatch$
          msg: "behind a pooler it runs without the connection's settings: use state.Send"
        - pattern: ^slot\.State\.(Gap|NewGap|Continuity|Recreated|Replaced|Outage|Served|Fresh|Record|Recorded|RecordRepair)$
          msg: "the answer depends on the stream: ask a servers.Observation"
        - pattern: ^limits\.With$
          pkg: /internal/limits$
          msg: "only tests replace a limit"
        - pattern: ^fmt\.Print(|f|ln)$
          pkg: ^fmt$
          msg: "write to the writer that was handed in: stdout is the answer, stderr is the log"
        - pattern: ^log\.
          pkg: ^log$
          msg: "use the injected slog.Logger"
        - pattern: ^os\.Exit$
          pkg: ^os$
          msg: "return an error; main maps it to an exit code"

    nolintlint:
      require-explanation: true
      require-specific: true

    revive:
      rules:
        - name: exported
        - name: package-comments

    sloglint:
      # The logger is injected, keys are snake_case constants of the call, messages do not vary.
      no-global: all
      key-naming-case: snake
      static-msg: true
      no-mixed-args: true

    # QF are offers to rewrite, not faults. ST1000 and ST1020 to ST1022 (comments) are revive's part; ST1003 (names with
    # underscores, initialisms) and ST1016 (one receiver name) are off by default and add nothing here.
    staticcheck:
      checks: ["all", "-QF*", "-ST1000", "-ST1003", "-ST1016", "-ST1020", "-ST1021", "-ST1022"]

    usetesting:
      os-temp-dir: true

  exclusions:
    # Nothing is excluded by a preset; a rule below that no longer matches anything is reported.
    warn-unused: true
    generated: strict
    rules:
      # func main of a program (main.go, demo/main.go, test/bench/main.go and the like) is where an exit code is handed over.
      - linters: [forbidigo]
        path: ^(main|demo/main|examples/[a-z]+/main|test/[a-z]+/main)\.go$
        text: "`os.Exit`"
      # A test's verdict does not hang on how a server or a connection closes; what stays behind is goleak's to find.
      - linters: [errcheck]
        path: _test\.go$
        source: \.Close\(
      # io.Closer has no context: what a Close waits for, it bounds itself.
      - linters: [contextcheck]
        text: "Close` should pass the context parameter"
      # An epoch outlives the call that begins it, and ends its own context.
      - linters: [contextcheck]
        text: "newEpoch` should pass the context parameter"
      # The logger that the sandbox gives to the NATS server passes on the server's own sentences.
      - linters: [sloglint]
        path: ^internal/sandbox/nats\.go$
        text: message should be a string literal
      # The pattern for clocks is about checkpoint, its tests included: they hand in their times too.
      - linters: [forbidigo]
        path-except: ^checkpoint/[^/]*\.go$
        text: "checkpoint is pure: no clock"
      # Package slot defines these questions, and tests set the stream's facts themselves.
      - linters: [forbidigo]
        path: ^slot/|^test/|_test\.go$
        text: ask a servers.Observation
      # The binary and the packages that applications link always have the limits of production.
      - linters: [forbidigo]
        path: ^internal/sandbox/|^test/|_test\.go$
        text: only tests replace a limit
      # TestMain: the sandbox (or the harness, which calls it) stops its servers first, then the code of the run is handed over.
      - linters: [forbidigo]
        path: _test\.go$
        source: os\.Exit\((sandbox\.R|harness\.R|r)un\(m\)\)
      # sandbox.Main is the whole program when this executable was started as a child server.
      - linters: [forbidigo]
        path: ^internal/sandbox/natsprocess\.go$
        text: "`os.Exit`"

formatters:
  enable:
    - gci
    - gofumpt
  settings:
    gofumpt:
      module-path: github.com/relay/relay
    gci:
      sections:
        - standard
        - default
        - prefix(github.com/relay/relay)
  exclusions:
    warn-unused: true
