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
    # The import graph of docs/DESIGN.md, one rule for each package. Names end in "$": a rule allows exactly that package,
    # so a new one needs a line here and in the design. Test files are outside these rules: a test may set its scene with
    # any package of ours (the compiler refuses cycles), with the sandbox and with a NATS client of its own.
    depguard:
      rules:
        # Pure: a lock or IO in here would end the dumb twin that proves I1, and so would a clock: times are handed in, and
        # forbidigo below refuses the functions that read one. pglogrepl is here for its LSN type.
        checkpoint:
          files: ["${config-path}/checkpoint/**", "!$test"]
          list-mode: strict
          allow: ["$gostd", "github.com/jackc/pglogrepl$"]
          deny:
            - {pkg: "context$", desc: "checkpoint is pure: nothing in it waits"}
            - {pkg: "database/sql", desc: "checkpoint is pure: no IO"}
            - {pkg: "io$", desc: "checkpoint is pure: no IO"}
            - {pkg: "log/slog$", desc: "checkpoint is pure: no IO"}
            - {pkg: "net", desc: "checkpoint is pure: no IO"}
            - {pkg: "os", desc: "checkpoint is pure: no IO"}
            - {pkg: "sync", desc: "checkpoint is pure: no lock"}

        outbox:
          files: ["${config-path}/outbox/**", "!$test"]
          list-mode: lax
          deny:
            - {pkg: "github.com/relay/relay", desc: "outbox imports no package of ours"}

        inbox:
          files: ["${config-path}/inbox/**", "${config-path}/internal/inboxrow/**", "!$test"]
          list-mode: lax
          allow: ["github.com/relay/relay/outbox$", "github.com/relay/relay/internal/inboxrow$"]
          deny:
            - {pkg: "github.com/relay/relay", desc: "inbox imports outbox and the conventions of its rows only"}

        effects:
          files: ["${config-path}/internal/effects/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/internal/inboxrow$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "effects compares a stream with the inbox's rows, and knows nothing of the outbox table"}

        docs:
          files: ["${config-path}/docs/**", "!$test"]
          list-mode: strict
          allow: ["$gostd"]

        finding:
          files: ["${config-path}/finding/**", "!$test"]
          list-mode: lax
          deny:
            - {pkg: "github.com/relay/relay", desc: "finding imports no package of ours"}

        # The state of each server. Neither knows the other one.
        slot-stream:
          files: ["${config-path}/slot/**", "${config-path}/stream/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/human$
            - github.com/relay/relay/internal/pgtext$
            - github.com/relay/relay/internal/quote$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/internal/typed$
            - github.com/relay/relay/outbox$
          deny:
            - {pkg: "github.com/relay/relay", desc: "slot and stream import finding, human, outbox, pgtext, quote, state and typed only"}

        # The flow: from PostgreSQL, into NATS. The pump brings the two together.
        replication:
          files: ["${config-path}/replication/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/internal/pgtext$
            - github.com/relay/relay/outbox$
          deny:
            - {pkg: "github.com/relay/relay", desc: "replication imports outbox and pgtext only"}

        publisher:
          files: ["${config-path}/publisher/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "publisher imports finding, outbox and stream only"}

        retention:
          files: ["${config-path}/retention/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/extsort$
            - github.com/relay/relay/internal/pgtext$
            - github.com/relay/relay/internal/quote$
            - github.com/relay/relay/internal/reconcile$
            - github.com/relay/relay/internal/rowset$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/internal/verdict$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "retention takes its verdicts from reconcile"}

        pump:
          files: ["${config-path}/pump/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/checkpoint$
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/pgtext$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/publisher$
            - github.com/relay/relay/replication$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "pump imports no internal package but pgtext, servers and state"}

        balance:
          files: ["${config-path}/balance/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/diagnosis$
            - github.com/relay/relay/internal/extsort$
            - github.com/relay/relay/internal/healing$
            - github.com/relay/relay/internal/history$
            - github.com/relay/relay/internal/ledger$
            - github.com/relay/relay/internal/pgtext$
            - github.com/relay/relay/internal/quote$
            - github.com/relay/relay/internal/reconcile$
            - github.com/relay/relay/internal/rowset$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/internal/verdict$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/publisher$
            - github.com/relay/relay/replication$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "balance imports both servers' packages, and not the pump"}

        human:
          files: ["${config-path}/internal/human/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/internal/quote$
          deny:
            - {pkg: "github.com/relay/relay", desc: "human imports no package of ours but quote"}

        typed-dburl:
          files: ["${config-path}/internal/typed/**", "${config-path}/internal/dburl/**", "!$test"]
          list-mode: lax
          allow: ["github.com/relay/relay/internal/typed$"]
          deny:
            - {pkg: "github.com/relay/relay", desc: "typed and dburl only parse"}

        pgtext:
          files: ["${config-path}/internal/pgtext/**", "!$test"]
          list-mode: strict
          allow: ["$gostd", "github.com/jackc/pgx/v5/pgconn$", "github.com/jackc/pgx/v5/pgproto3$"]

        servers:
          files: ["${config-path}/internal/servers/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/dburl$
            - github.com/relay/relay/internal/human$
            - github.com/relay/relay/internal/pgtext$
            - github.com/relay/relay/internal/quote$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/replication$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "servers imports dburl, finding, human, outbox, pgtext, quote, replication, slot, state and stream only"}

        monitor:
          files: ["${config-path}/internal/monitor/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/docs$
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/diagnosis$
            - github.com/relay/relay/internal/human$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/publisher$
            - github.com/relay/relay/pump$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "monitor shows what a relay knows, and runs no workflow"}

        healing:
          files: ["${config-path}/internal/healing/**", "!$test"]
          list-mode: strict
          allow:
            - $gostd
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/rowset$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/slot$

        diagnosis:
          files: ["${config-path}/internal/diagnosis/**", "!$test"]
          list-mode: strict
          allow:
            - $gostd
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/human$
            - github.com/relay/relay/stream$

        checkup:
          files: ["${config-path}/internal/checkup/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/diagnosis$
            - github.com/relay/relay/internal/fit$
            - github.com/relay/relay/internal/healing$
            - github.com/relay/relay/internal/human$
            - github.com/relay/relay/internal/ledger$
            - github.com/relay/relay/internal/monitor$
            - github.com/relay/relay/internal/quote$
            - github.com/relay/relay/internal/reconcile$
            - github.com/relay/relay/internal/rowset$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/internal/setup$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/pump$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "checkup imports the two states, what the leader says, and no command"}

        state:
          files: ["${config-path}/internal/state/**", "!$test"]
          list-mode: lax
          deny:
            - {pkg: "github.com/relay/relay", desc: "state imports no package of ours"}

        # The slot's record, the merge of its copies, and its rules have no I/O.
        record:
          files:
            - ${config-path}/slot/record.go
            - ${config-path}/slot/recordmerge.go
            - ${config-path}/slot/recordrules.go
          list-mode: strict
          allow: ["cmp$", "crypto/sha256$", "encoding/json$", "fmt$", "maps$", "slices$", "strings$", "time$"]

        setup:
          files: ["${config-path}/internal/setup/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/history$
            - github.com/relay/relay/internal/quote$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/publisher$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "setup describes and stores; it runs nothing"}

        extsort:
          files: ["${config-path}/internal/extsort/**", "!$test"]
          list-mode: lax
          deny:
            - {pkg: "github.com/relay/relay", desc: "extsort imports no package of ours"}

        verdict:
          files: ["${config-path}/internal/verdict/**", "!$test"]
          list-mode: strict
          allow: ["cmp$", "slices$"]

        history:
          files: ["${config-path}/internal/history/**", "!$test"]
          list-mode: strict
          allow: ["fmt$", "slices$", "strconv$", "strings$", "time$", "github.com/jackc/pglogrepl$", "github.com/relay/relay/internal/verdict$"]

        ledger:
          files: ["${config-path}/internal/ledger/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/history$
            - github.com/relay/relay/internal/pgtext$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/internal/verdict$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "ledger stores evidence, and judges no row"}

        rowset:
          files: ["${config-path}/internal/rowset/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/diagnosis$
            - github.com/relay/relay/internal/extsort$
            - github.com/relay/relay/internal/ledger$
            - github.com/relay/relay/internal/pgtext$
            - github.com/relay/relay/internal/quote$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "rowset reads rows, and judges none"}

        reconcile:
          files: ["${config-path}/internal/reconcile/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/diagnosis$
            - github.com/relay/relay/internal/extsort$
            - github.com/relay/relay/internal/history$
            - github.com/relay/relay/internal/human$
            - github.com/relay/relay/internal/ledger$
            - github.com/relay/relay/internal/quote$
            - github.com/relay/relay/internal/rowset$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/internal/verdict$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/replication$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "reconcile imports none of its callers, and publishes nothing"}

        fit:
          files: ["${config-path}/internal/fit/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/human$
            - github.com/relay/relay/internal/pgtext$
            - github.com/relay/relay/internal/quote$
            - github.com/relay/relay/internal/rowset$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/slot$
          deny:
            - {pkg: "github.com/relay/relay", desc: "fit only reads tables"}

        audit:
          files: ["${config-path}/internal/audit/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/diagnosis$
            - github.com/relay/relay/internal/extsort$
            - github.com/relay/relay/internal/human$
            - github.com/relay/relay/internal/ledger$
            - github.com/relay/relay/internal/pgtext$
            - github.com/relay/relay/internal/reconcile$
            - github.com/relay/relay/internal/rowset$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/internal/verdict$
            - github.com/relay/relay/pump$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "audit only schedules comparisons"}

        workflow:
          files: ["${config-path}/internal/workflow/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/balance$
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/audit$
            - github.com/relay/relay/internal/fit$
            - github.com/relay/relay/internal/healing$
            - github.com/relay/relay/internal/history$
            - github.com/relay/relay/internal/human$
            - github.com/relay/relay/internal/monitor$
            - github.com/relay/relay/internal/pgtext$
            - github.com/relay/relay/internal/quote$
            - github.com/relay/relay/internal/reconcile$
            - github.com/relay/relay/internal/rowset$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/internal/setup$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/publisher$
            - github.com/relay/relay/pump$
            - github.com/relay/relay/retention$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "workflow imports neither of its callers, app and pipeline"}

        pipeline:
          files: ["${config-path}/pipeline/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/balance$
            - github.com/relay/relay/finding$
            - github.com/relay/relay/internal/checkup$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/internal/setup$
            - github.com/relay/relay/internal/workflow$
            - github.com/relay/relay/publisher$
            - github.com/relay/relay/pump$
            - github.com/relay/relay/retention$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "pipeline is a facade of workflow and checkup"}

        # Users' tests link it, so it brings no server and no test library.
        relaytest:
          files: ["${config-path}/relaytest/**", "!$test"]
          list-mode: strict
          allow:
            - $gostd
            - github.com/jackc/pgx/v5$
            - github.com/jackc/pgx/v5/pgconn$
            - github.com/nats-io/nats.go
            - github.com/relay/relay/finding$
            - github.com/relay/relay/inbox$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/pipeline$
            - github.com/relay/relay/publisher$
            - github.com/relay/relay/stream$

        app:
          files: ["${config-path}/internal/app/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/balance$
            - github.com/relay/relay/docs$
            - github.com/relay/relay/finding$
            - github.com/relay/relay/inbox$
            - github.com/relay/relay/internal/checkup$
            - github.com/relay/relay/internal/effects$
            - github.com/relay/relay/internal/human$
            - github.com/relay/relay/internal/monitor$
            - github.com/relay/relay/internal/quote$
            - github.com/relay/relay/internal/servers$
            - github.com/relay/relay/internal/setup$
            - github.com/relay/relay/internal/state$
            - github.com/relay/relay/internal/workflow$
            - github.com/relay/relay/internal/typed$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/publisher$
            - github.com/relay/relay/pump$
            - github.com/relay/relay/retention$
            - github.com/relay/relay/slot$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "app does not import checkpoint, replication and the sandbox"}

        # Every package's tests use the sandbox; if it imported one of them, that one could not.
        sandbox:
          files: ["${config-path}/internal/sandbox/**", "!$test"]
          list-mode: lax
          deny:
            - {pkg: "github.com/relay/relay", desc: "sandbox imports no package of ours"}

        quote:
          files: ["${config-path}/internal/quote/**", "!$test"]
          list-mode: strict
          allow: ["fmt$", "strings$", "unicode"]

        main:
          files: ["${config-path}/*.go", "!$test"]
          list-mode: strict
          allow: ["os$", "github.com/relay/relay/internal/app$"]

        # Services of our users' kind: what they import, others can.
        examples:
          files: ["${config-path}/examples/**", "!$test"]
          list-mode: lax
          allow:
            - github.com/relay/relay/examples/
            - github.com/relay/relay/inbox$
            - github.com/relay/relay/outbox$
            - github.com/relay/relay/pipeline$
            - github.com/relay/relay/stream$
          deny:
            - {pkg: "github.com/relay/relay", desc: "examples import inbox, outbox, pipeline and stream only"}

        # A folder that no rule above names may not import anything of ours before it has a rule. demo and test are programs
        # and tests of the whole: they may import everything.
        new-package:
          files:
            - $all
            - "!$test"
            - "!${config-path}/*.go"
            - "!${config-path}/balance/**"
            - "!${config-path}/checkpoint/**"
            - "!${config-path}/demo/**"
            - "!${config-path}/docs/**"
            - "!${config-path}/examples/**"
            - "!${config-path}/finding/**"
            - "!${config-path}/inbox/**"
            - "!${config-path}/internal/app/**"
            - "!${config-path}/internal/effects/**"
            - "!${config-path}/internal/inboxrow/**"
            - "!${config-path}/internal/checkup/**"
            - "!${config-path}/internal/diagnosis/**"
            - "!${config-path}/internal/fit/**"
            - "!${config-path}/internal/healing/**"
            - "!${config-path}/internal/history/**"
            - "!${config-path}/internal/human/**"
            - "!${config-path}/internal/typed/**"
            - "!${config-path}/internal/dburl/**"
            - "!${config-path}/internal/monitor/**"
            - "!${config-path}/internal/pgtext/**"
            - "!${config-path}/internal/quote/**"
            - "!${config-path}/internal/rowset/**"
            - "!${config-path}/internal/sandbox/**"
            - "!${config-path}/internal/servers/**"
            - "!${config-path}/internal/extsort/**"
            - "!${config-path}/internal/ledger/**"
            - "!${config-path}/internal/reconcile/**"
            - "!${config-path}/internal/audit/**"
            - "!${config-path}/internal/setup/**"
            - "!${config-path}/internal/state/**"
            - "!${config-path}/internal/workflow/**"
            - "!${config-path}/outbox/**"
            - "!${config-path}/pipeline/**"
            - "!${config-path}/publisher/**"
            - "!${config-path}/pump/**"
            - "!${config-path}/relaytest/**"
            - "!${config-path}/replication/**"
            - "!${config-path}/retention/**"
            - "!${config-path}/slot/**"
            - "!${config-path}/stream/**"
            - "!${config-path}/test/**"
          list-mode: lax
          deny:
            - {pkg: "github.com/relay/relay", desc: "a new package needs a line in docs/DESIGN.md and a rule in .golangci.yml"}

        # Who may speak to NATS.
        nats:
          files:
            - $all
            - "!$test"
            - "!${config-path}/balance/**"
            - "!${config-path}/demo/**"
            - "!${config-path}/examples/**"
            - "!${config-path}/inbox/**"
            - "!${config-path}/internal/checkup/**"
            - "!${config-path}/internal/diagnosis/**"
            - "!${config-path}/internal/effects/**"
            - "!${config-path}/internal/rowset/**"
            - "!${config-path}/internal/sandbox/**"
            - "!${config-path}/internal/servers/**"
            - "!${config-path}/internal/workflow/**"
            - "!${config-path}/publisher/**"
            - "!${config-path}/internal/audit/**"
            - "!${config-path}/internal/reconcile/**"
            - "!${config-path}/relaytest/**"
            - "!${config-path}/retention/**"
            - "!${config-path}/stream/**"
            - "!${config-path}/test/**"
          list-mode: lax
          deny:
            - {pkg: "github.com/nats-io/", desc: "NATS belongs to stream, publisher, inbox, and those who ask about it"}
            - {pkg: "github.com/synadia-io/", desc: "NATS belongs to stream, publisher, inbox, and those who ask about it"}

        # The binary that people deploy carries no server and no test library.
        production:
          files:
            - $all
            - "!$test"
            - "!${config-path}/demo/**"
            - "!${config-path}/internal/rowset/**"
            - "!${config-path}/internal/sandbox/**"
            - "!${config-path}/relaytest/**"
            - "!${config-path}/test/**"
          list-mode: lax
          deny:
            - {pkg: "github.com/relay/relay/internal/sandbox", desc: "the sandbox is for demo, test and _test.go files"}
            - {pkg: "github.com/nats-io/nats-server/", desc: "the embedded server is for the sandbox, demo, test and _test.go files"}
            - {pkg: "github.com/fergusstrange/embedded-postgres", desc: "PostgreSQL is for the sandbox, demo, test and _test.go files"}
            - {pkg: "github.com/compose-spec/", desc: "for test only"}
            - {pkg: "github.com/google/go-cmp", desc: "for tests only"}
            - {pkg: "go.uber.org/goleak", desc: "for tests only"}
            - {pkg: "testing", desc: "for tests only"}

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
