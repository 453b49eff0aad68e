// Command bench measures a relay between a real PostgreSQL and a real JetStream. All run on this machine, each in a
// process of its own, with fresh data. It measures
//
//   - how fast a backlog drains, and at what cost,
//
//   - how long an event takes from its commit to the stream,
//
//   - what an idle relay costs,
//
//   - and how all this changes with larger transactions, payloads, tables and outages.
//
//     go run ./test/bench            everything
//     go run ./test/bench --quick    without the growth part, in less than a minute
//     go run ./test/bench --repair   relay verify and relay repair
//     go run ./test/bench --evidence the audit, and comparisons of a large table
//
// The speed of a machine drifts: compare the ratios inside one run. docs/performance.md has the
// figures of a run, and the goals.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/pprof"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
)

const (
	childEnv   = "RELAY_TEST_CHILD" // tells this executable which child process of bench it is
	profileEnv = "RELAY_TEST_PROFILE"

	childRelay   = "relay"
	childDecode  = "decode"
	childPublish = "publish"
	childWoken   = "woken"
)

func main() {
	if isChild, code := child(); isChild {
		os.Exit(code)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := command(os.Stdout).RunContext(ctx, os.Args)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// child runs a child process of bench. isChild is false if this process is bench itself.
func child() (isChild bool, code int) {
	sandbox.Main()
	switch os.Getenv(childEnv) {
	case childRelay:
		return true, relay()
	case childDecode:
		return true, childReport(decodeOnly)
	case childPublish:
		return true, childReport(publishOnly)
	case childWoken:
		return true, woken(os.Args[1])
	}
	return false, 0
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
	return app.Main(append([]string{"relay"}, os.Args[1:]...), os.Stdout, os.Stderr, os.Environ())
}

// config are the values of the flags.
type config struct {
	events  int // of the backlog
	payload int // bytes
	perTx   int
	headers int           // number in each event, besides the relay's own
	steady  time.Duration // length of the steady part, at each rate
	idle    time.Duration // length of each of the two idle parts
	growth  bool
	outage  time.Duration // of the broker, in the growth part

	pg, nats string   // URLs of the user's own servers; "": temporary ones
	relay    string   // the program to measure; "": this one
	profile  string   // file for the CPU profile of the draining relay
	env      []string // of a draining relay
	turns    int      // of each compared set-up; 0: three
	progress io.Writer
}

func (c config) validate() error {
	if c.events < 1000 || c.perTx < 1 || c.payload < 0 || c.headers < 0 || c.steady < time.Second || c.idle < time.Second {
		return errors.New("choose at least 1000 events, 1 event per transaction, and 1s for each part")
	}
	if c.profile != "" && c.relay != "" {
		return errors.New("--profile works only for the relay in this program: leave out --relay")
	}
	return nil
}

func command(out io.Writer) *cli.App {
	cfg := config{progress: os.Stderr}
	var quick, repair, evidence, asJSON, markdown bool
	var svg, against string
	return &cli.App{
		Name: "bench", HelpName: "go run ./test/bench", HideHelpCommand: true,
		Usage: "measure the speed and the cost of a relay on this machine",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "events", Value: 500_000, Usage: "`number` of events in the backlog", Destination: &cfg.events},
			&cli.IntFlag{Name: "payload", Value: 250, Usage: "`bytes` of an event's payload", Destination: &cfg.payload},
			&cli.IntFlag{Name: "per-tx", Value: 10, Usage: "`number` of events in a transaction", Destination: &cfg.perTx},
			&cli.IntFlag{Name: "headers", Usage: "`number` of headers in each event, besides the relay's own", Destination: &cfg.headers},
			&cli.DurationFlag{
				Name: "steady", Value: 10 * time.Second, Destination: &cfg.steady,
				Usage: "`time` for each rate of the steady part",
			},
			&cli.DurationFlag{Name: "idle", Value: 10 * time.Second, Usage: "`time` for each idle part", Destination: &cfg.idle},
			&cli.DurationFlag{
				Name: "outage", Value: time.Minute, Destination: &cfg.outage,
				Usage: "`time` without a broker in the growth part",
			},
			&cli.BoolFlag{Name: "quick", Usage: "at most 100 000 events, short parts, no growth", Destination: &quick},
			&cli.StringFlag{
				Name: "pg", Destination: &cfg.pg,
				Usage: "`URL` of a PostgreSQL to use: bench creates a database there and drops it at the end",
			},
			&cli.StringFlag{
				Name: "nats", Destination: &cfg.nats,
				Usage: "`URL` of a NATS server to use: bench creates streams there and deletes them at the end",
			},
			&cli.StringFlag{Name: "relay", Usage: "`program` to measure, instead of the relay in this one", Destination: &cfg.relay},
			&cli.StringFlag{Name: "profile", Usage: "write a CPU profile of the draining relay to `file`", Destination: &cfg.profile},
			&cli.BoolFlag{Name: "repair", Usage: "only compare a table with its stream, and repair the stream", Destination: &repair},
			&cli.BoolFlag{Name: "evidence", Usage: "only measure the audit, verify, repair and prune with --events rows", Destination: &evidence},
			&cli.StringFlag{Name: "against", Usage: "only compare backlog throughput with `program`, and without the audit", Destination: &against},
			&cli.IntFlag{Name: "turns", Value: 3, Usage: "`number` of backlogs for each compared set-up", Destination: &cfg.turns},
			&cli.BoolFlag{Name: "json", Usage: "print one JSON object", Destination: &asJSON},
			&cli.BoolFlag{Name: "markdown", Usage: "print the tables of docs/performance.md", Destination: &markdown},
			&cli.StringFlag{Name: "svg", Usage: "write a chart to `file`", Destination: &svg},
		},
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return fmt.Errorf("unexpected argument %q", c.Args().First())
			}
			cfg.growth = !quick
			if quick {
				cfg.events, cfg.steady, cfg.idle = min(cfg.events, 100_000), min(cfg.steady, 3*time.Second), min(cfg.idle, 5*time.Second)
			}
			if err := cfg.validate(); err != nil {
				return err
			}
			if evidence || against != "" {
				s, err := startServers(c.Context, cfg)
				if err != nil {
					return err
				}
				if evidence {
					err = measureEvidence(c.Context, s, cfg, out)
				} else {
					err = measurePaired(c.Context, s, cfg, against, out)
				}
				return errors.Join(err, s.close(context.WithoutCancel(c.Context)))
			}
			if repair {
				f, err := measureRepair(c.Context, cfg)
				if err != nil {
					return err
				}
				if asJSON {
					return json.NewEncoder(out).Encode(f)
				}
				return f.print(out)
			}
			f, err := measure(c.Context, cfg)
			if err != nil {
				return err
			}
			if svg != "" {
				if err := os.WriteFile(svg, chart(f), 0o644); err != nil {
					return err
				}
			}
			switch {
			case asJSON:
				return json.NewEncoder(out).Encode(f)
			case markdown:
				return f.markdown(out)
			}
			return f.print(out)
		},
	}
}
