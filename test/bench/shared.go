package main

import (
	"context"
)

// measureShared compares a private stream with a shared one, on one server and on three.
func measureShared(ctx context.Context, s *servers, cfg config) (_ *table, err error) {
	cfg = cfg.third()
	t := &table{Caption: cfg.backlogText() + "\nLatency and warnings at 100 events/s.", columns: []column{
		{"foreign/s", 0}, {"events/s", onlyJSON}, {"of private", 2}, {"relay µs", 1}, {"p50 ms", 1}, {"p99 ms", 1}, {"warnings", 0},
	}}
	if err := compareShared(ctx, s, cfg, t, "1"); err != nil || s.nats == nil {
		return t, err
	}
	cluster, err := s.withCluster(ctx)
	if err != nil {
		return nil, err
	}
	defer closing(ctx, &err, cluster.close)
	return t, compareShared(ctx, cluster, cfg, t, "3")
}

func compareShared(ctx context.Context, s *servers, cfg config, t *table, replicas string) error {
	flags := []string{"--replicas", replicas}
	setups := []setup{{label: "R" + replicas + ", private", stream: flags}, {label: "R" + replicas + ", shared", stream: flags, shared: true}}
	setups = cfg.eachWithRelease(setups...) // all rates are relative to the first, so the two relays can be compared
	all, err := compare(ctx, s, cfg, setups...)
	cfg.profile = "" // keep those of the drains
	for i, d := range all {
		f, err := steady(ctx, s, cfg, setups[i], load{rate: 100, perTx: 1})
		if err != nil {
			return err
		}
		t.addFor(setups[i], setups[i].label, d.foreign, d.rate, d.relative, d.relay, f.p50, f.p99, f.warnings)
	}
	return err
}
