// Command bench measures a relay between a real PostgreSQL and a real JetStream, each in a process of its own and with its
// default durability. The README.md in this folder explains the method. bench writes the tables of that page, and those
// of docs/performance.md.
//
//	go run ./test/bench --quick
//	go run ./test/bench --parts backlog,latency --rtt 5ms
//	go run ./test/bench --parts backlog,latency,bulk --against RELEASED_BINARY
//	go run ./test/bench --debezium DIR --write docs/performance.md
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/pprof"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
)

const (
	childEnv   = "RELAY_TEST_CHILD" // tells this executable which child process it is
	profileEnv = "RELAY_TEST_PROFILE"

	childRelay   = "relay"
	childPublish = "publish"
	childDecode  = "decode"
	childWoken   = "woken"
)

func main() {
	sandbox.Main()
	switch os.Getenv(childEnv) {
	case childRelay:
		os.Exit(relay())
	case childPublish:
		os.Exit(childReport(publishOnly))
	case childDecode:
		os.Exit(childReport(decodeOnly))
	case childWoken:
		os.Exit(woken(os.Args[1]))
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := command(os.Stdout).RunContext(ctx, os.Args)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// relay runs a relay in this process, with a CPU profile if one was requested.
func relay() int {
	if path := os.Getenv(profileEnv); path != "" {
		f, err := os.Create(path)
		if err == nil {
			err = pprof.StartCPUProfile(f)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "profile:", err)
			return 1
		}
		defer pprof.StopCPUProfile()
	}
	return app.Main(context.Background(), append([]string{"relay"}, os.Args[1:]...), os.Stdout, os.Stderr, os.Environ())
}

// config are the values of the flags.
type config struct {
	parts     []string
	events    int // of a backlog
	payload   int // bytes
	perTx     int
	writers   int // connections
	headers   int // in each event, besides the relay's own
	turns     int
	rtts      []time.Duration
	shortRTTs []time.Duration // which the part latency adds
	foreign   int             // messages a second

	sizes         []int // of the outbox, in rows
	migrationRows int
	rate          int // events a second, of the part sustained
	largePayload  int // bytes, in the parts scale and sustained
	sweepMB       int // a second, in the part scale

	steady, idle, outage, period, sustain time.Duration
	maxAge                                time.Duration // of the stream in the part scale; 0: unlimited

	pg, nats       string // URLs of the user's own servers; "": temporary ones
	relay, against string // programs; relay "": this one
	debezium       string // folder
	profile, page  string // files to write
	json           bool

	deprecated
}

// third returns the configuration for parts with many or slow backlogs.
func (c config) third() config {
	c.events /= 3
	return c
}

func (c config) validate() error {
	for _, name := range c.parts {
		if !slices.Contains(partNames(), name) {
			return fmt.Errorf("--parts %q: want some of %s", name, strings.Join(partNames(), ","))
		}
		if needsDebezium(name) && c.debezium == "" {
			return fmt.Errorf("the part %s needs --debezium", name)
		}
	}
	switch {
	case c.events < 1000 || min(c.perTx, c.turns, c.foreign, c.sweepMB) < 1 || min(c.payload, c.headers) < 0 || min(c.steady, c.idle, c.outage) < time.Second:
		return errors.New("choose at least 1000 events, 1 for --per-tx, --turns, --foreign and --sweep-mb, and 1s for each time")
	case len(c.sizes) == 0 || min(slices.Min(c.sizes), c.migrationRows) < 1000 || c.period < time.Second:
		return errors.New("choose at least 1000 for --migration-rows and each of --rows, and 1s for --period")
	case c.rate < 10 || c.sustain < time.Minute || c.maxAge != 0 && c.maxAge < time.Minute:
		return errors.New("choose at least 10 for --rate, and 1m for --sustain and --max-age")
	case c.profile != "" && c.relay != "":
		return errors.New("--profile works only for the relay in this program: leave out --relay")
	}
	for _, path := range []string{c.against, c.debezium, c.page} {
		if _, err := os.Stat(path); path != "" && err != nil {
			return err
		}
	}
	return nil
}

func command(out io.Writer) *cli.App {
	cfg := config{writers: usualWriters, largePayload: usualLargePayload}
	return &cli.App{
		Name: "bench", HelpName: "go run ./test/bench", HideHelpCommand: true,
		Usage: "measure the speed and the cost of a relay on this machine",
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "parts", Usage: "measure only these `parts`: " + strings.Join(partNames(), ",")},
			&cli.BoolFlag{Name: "quick", Usage: "at most 100 000 events, one turn, short times; by default only backlog, ceiling and latency"},
			&cli.IntFlag{Name: "events", Value: 300_000, Usage: "`number` of events in a backlog; some parts take a third, and a day of the part life has a tenth, but at least 30000", Destination: &cfg.events},
			&cli.IntFlag{Name: "payload", Value: 250, Usage: "`bytes` of an event's payload; scale and sustained take 1000 unless it is given", Destination: &cfg.payload},
			&cli.IntFlag{Name: "per-tx", Value: 10, Usage: "`number` of events in a transaction of a backlog, and of the part sustained", Destination: &cfg.perTx},
			&cli.IntFlag{Name: "headers", Usage: "`number` of headers in each event, besides the relay's own", Destination: &cfg.headers},
			&cli.IntFlag{Name: "turns", Value: 3, Usage: "`number` of measurements of each compared set-up", Destination: &cfg.turns},
			&cli.StringSliceFlag{Name: "rtt", Value: cli.NewStringSlice("20ms", "70ms"), Usage: "round-trip `times` to NATS, besides loopback; 0: none; unless it is given, the part latency adds 1ms, 3ms and 6ms"},
			&cli.IntFlag{Name: "foreign", Value: 2000, Usage: "`messages` a second of the other writer in a shared stream", Destination: &cfg.foreign},
			&cli.DurationFlag{Name: "steady", Value: 8 * time.Second, Usage: "`time` for each steady flow", Destination: &cfg.steady},
			&cli.DurationFlag{Name: "idle", Value: 5 * time.Second, Usage: "`time` for each idle measurement", Destination: &cfg.idle},
			&cli.DurationFlag{Name: "outage", Value: 5 * time.Second, Usage: "`time` for which a server is frozen or down", Destination: &cfg.outage},
			&cli.IntSliceFlag{Name: "rows", Value: cli.NewIntSlice(1_000_000, 10_000_000), Usage: "`sizes` of the outbox in the parts audit and scale; cost, debezium-cost and effects take the first"},
			&cli.DurationFlag{Name: "max-age", Usage: "`time` for which the stream of the part scale keeps messages, to save disk space; 0: for ever", Destination: &cfg.maxAge},
			&cli.IntFlag{Name: "sweep-mb", Value: 10, Usage: "`megabytes` a second for the sweep of the part scale", Destination: &cfg.sweepMB},
			&cli.IntFlag{Name: "rate", Value: 5000, Usage: "`events` a second in the part sustained", Destination: &cfg.rate},
			&cli.DurationFlag{Name: "sustain", Value: 30 * time.Minute, Usage: "`time` for the part sustained, whose retention is a third of it", Destination: &cfg.sustain},
			&cli.IntFlag{Name: "migration-rows", Value: 5_000_000, Usage: "`number` of rows in the transaction of the part migration; bulk takes a fifth", Destination: &cfg.migrationRows},
			&cli.DurationFlag{Name: "period", Value: time.Minute, Usage: "`time` for each count in the parts audit and pair, and for the warm-up in debezium-cost", Destination: &cfg.period},
			&cli.StringFlag{Name: "pg", Usage: "`URL` of a PostgreSQL to use: bench creates and drops databases there; cost, debezium-cost, life, pair, pauses, scale and sustained start their own servers", Destination: &cfg.pg},
			&cli.StringFlag{Name: "nats", Usage: "`URL` of a NATS server to use: bench creates and deletes streams there", Destination: &cfg.nats},
			&cli.StringFlag{Name: "relay", Usage: "`program` to measure; default: build the working tree", Destination: &cfg.relay},
			&cli.StringFlag{Name: "against", Usage: "compare backlog, latency, shared, bulk, pair, scale and verify with this relay `program`; --write leaves that out", Destination: &cfg.against},
			&cli.StringFlag{Name: "debezium", Usage: "compare with the Debezium Server in this `folder`", Destination: &cfg.debezium},
			&cli.StringFlag{Name: "profile", Usage: "write a CPU profile of each set-up's relay to `file`.SET-UP", Destination: &cfg.profile},
			&cli.StringFlag{Name: "write", Usage: "replace the measured parts between their markers in this `page`; docs/performance.md and test/bench/README.md count as one page", Destination: &cfg.page},
			&cli.BoolFlag{Name: "json", Usage: "print one JSON object; keys other than the parts are deprecated", Destination: &cfg.json},
		}, cfg.deprecatedFlags()...),
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return fmt.Errorf("unexpected argument %q", c.Args().First())
			}
			for _, text := range c.StringSlice("rtt") {
				rtt, err := time.ParseDuration(text)
				if err != nil || rtt < 0 {
					return fmt.Errorf("--rtt %q: want a time like 70ms", text)
				}
				if rtt > 0 {
					cfg.rtts = append(cfg.rtts, rtt)
				}
			}
			if !c.IsSet("rtt") {
				cfg.shortRTTs = []time.Duration{time.Millisecond, 3 * time.Millisecond, 6 * time.Millisecond}
			}
			cfg.parts, cfg.sizes = c.StringSlice("parts"), c.IntSlice("rows")
			if c.IsSet("events") && !c.IsSet("rows") { // it was the size in the part audit before --rows existed
				cfg.sizes = []int{cfg.events}
			}
			if c.IsSet("payload") {
				cfg.largePayload = cfg.payload
			}
			if i := slices.Index(cfg.parts, "heal"); i >= 0 { // its name in earlier releases
				cfg.parts[i] = "scale"
			}
			if cfg.repair {
				cfg.parts = append(cfg.parts, "commands")
			}
			if c.Bool("quick") {
				cfg.events, cfg.turns, cfg.steady, cfg.idle = min(cfg.events, 100_000), 1, min(cfg.steady, 2*time.Second), time.Second
				cfg.sizes, cfg.period = []int{cfg.events}, min(cfg.period, 10*time.Second)
				cfg.migrationRows, cfg.sustain = min(cfg.migrationRows, 500_000), min(cfg.sustain, 6*time.Minute)
				if len(cfg.parts) == 0 {
					cfg.parts = []string{"backlog", "ceiling", "latency"}
				}
			}
			if err := cfg.validate(); err != nil {
				return err
			}
			return measure(c.Context, cfg, out)
		},
	}
}
