package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

// part measures one table of the resultPages.
type part struct {
	name    string
	measure func(context.Context, *servers, config) (*table, error)
}

func parts() []part {
	return []part{
		{"setup", describe},
		{"backlog", measureBacklog},
		{"ceiling", measureCeiling},
		{"latency", measureLatency},
		{"shared", measureShared},
		{"shapes", measureShapes},
		{"migration", measureMigration},
		{"bulk", measureBulk},
		{"cost", measureCost},
		{"pair", measurePair},
		{"life", measureLife},
		{"insert", measureInsert},
		{"audit", measureAudit},
		{"pauses", measurePauses},
		{"scale", measureScale},
		{"sustained", measureSustained},
		{"commands", measureCommands},
		{"consumer", measureConsumer},
		{"handover", measureHandover},
		{"effects", measureEffects},
		{"debezium", measureDebezium},
		{"debezium-cost", measureDebeziumCost},
	}
}

func partNames() (names []string) {
	for _, p := range parts() {
		names = append(names, p.name)
	}
	return names
}

func (c config) selects(part string) bool {
	return part == "setup" || slices.Contains(c.parts, part) || len(c.parts) == 0 && (!needsDebezium(part) || c.debezium != "")
}

func needsDebezium(part string) bool { return strings.HasPrefix(part, "debezium") }

// measure runs the selected parts. It reports each at once, so that a later failure does not lose it.
func measure(ctx context.Context, cfg config, out io.Writer) (err error) {
	if cfg.relay == "" && cfg.profile == "" { // this program contains a NATS server, whose pages would count as relay's
		dir, err := os.MkdirTemp("", "relay-bench-")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(dir) }()
		cfg.relay = filepath.Join(dir, "relay")
		build := exec.CommandContext(ctx, "go", "build", "-ldflags=-s", "-o", cfg.relay, "github.com/relay/relay")
		if text, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("build relay: %w: %s", err, text)
		}
	}
	s, err := startServers(ctx, cfg, nil)
	if err != nil {
		return err
	}
	defer closing(ctx, &err, s.close)
	tables := map[string]*table{}
	for _, p := range parts() {
		if !cfg.selects(p.name) {
			continue
		}
		began := time.Now()
		t, err := p.measure(ctx, s, cfg)
		if err == nil && !cfg.json {
			_, err = fmt.Fprintf(out, "## %s (%.0f s)\n\n%s\n", p.name, time.Since(began).Seconds(), t)
		}
		if err == nil && cfg.page != "" {
			err = t.writeInto(cfg.page, p.name)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
		tables[p.name] = t
	}
	if err := writeDeprecatedFiles(cfg, tables); err != nil || !cfg.json {
		return err
	}
	result, err := deprecatedKeys(ctx, s, cfg, tables)
	for name, t := range tables {
		result[name] = t
	}
	return errors.Join(err, json.NewEncoder(out).Encode(result))
}

// closing is for a deferred cleanup that runs after an interrupt too.
func closing(ctx context.Context, err *error, cleanup func(context.Context) error) {
	*err = errors.Join(*err, cleanup(context.WithoutCancel(ctx)))
}

// describe tells the machine, the versions, and each setting that differs from its default according to the server.
func describe(ctx context.Context, s *servers, _ config) (*table, error) {
	var version, durability, changed string
	err := s.admin.QueryRow(ctx, `SELECT split_part(current_setting('server_version'), ' ', 1),
		string_agg(line, ', ') FILTER (WHERE name IN ('fsync', 'synchronous_commit', 'full_page_writes')),
		coalesce(string_agg(line, ', ') FILTER (WHERE source = 'configuration file' AND setting <> boot_val
			AND category !~ 'Locale' AND name !~ '_(file|directories|timezone)$'), 'none')
		FROM pg_settings, concat(chr(96), name, '=', current_setting(name), chr(96)) AS line`).Scan(&version, &durability, &changed)
	broker := "default settings"
	if s.nats == nil {
		broker = "its owner's settings"
	}
	return &table{Caption: fmt.Sprintf("%s, %s.\nnats-server %s with %s; streams as `relay stream create` makes them.\n"+
		"PostgreSQL %s with %s.\nChanged settings, apart from paths and locale: %s.\n"+
		"Only the session that prepares a backlog has `synchronous_commit=off`.",
		machine(), runtime.Version(), s.js.Conn().ConnectedServerVersion(), broker, version, durability, changed)}, err
}

func machine() string {
	return fmt.Sprintf("%d cores%s, %s/%s", runtime.NumCPU(), processor(), runtime.GOOS, runtime.GOARCH)
}

// processor returns the name of the machine's processor, on Linux.
func processor() string {
	text, _ := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(text)) {
		if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
			return " of " + strings.TrimSpace(value)
		}
	}
	return ""
}
