package main

import (
	"context"
	"flag"
	"io"
	"os/exec"
	"regexp"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

var pictures = flag.Duration("pictures", 0, "retake the README's picture with Chromium, after this `time` under load")

// TestPictures photographs the status page of a relay that serves the demo's shop.
func TestPictures(t *testing.T) {
	if *pictures == 0 {
		t.Skip("rewrites docs/pictures: needs -pictures")
	}
	ctx, fail := context.WithCancelCause(t.Context())
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err, context.Cause(ctx))
		}
	}
	d := &demo{opts: options{events: maxEvents}, story: newStory(io.Discard), orders: &orders{writers: manyWriters}, fail: fail}
	defer func() { check(d.close(ctx, false)) }()
	check(d.setScene(ctx))
	check(d.startConsumer(ctx))
	process, err := sandbox.StartProcess(ctx, sandbox.ProcessConfig{
		Args: []string{"run", "--listen=127.0.0.1:0", "--database-url=" + d.world.url(), "--nats-url=" + d.world.nats.URL()},
		Env:  []string{childEnv + "=" + childRelay},
	})
	check(err)
	d.relays = append(d.relays, &relay{Process: process})
	var page string
	check(sandbox.Until(ctx, leadLimit, "the relay listens", func() (bool, error) {
		page = regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(process.Tail())
		return page != "", nil
	}))
	d.work(func() error {
		const perSecond = 50
		for tick := time.Tick(time.Second); ; <-tick {
			if err := d.orders.write(ctx, d.world.url(), perSecond); err != nil {
				return err
			}
		}
	})
	select {
	case <-time.After(*pictures):
	case <-ctx.Done():
	}
	for range 2 { // relay reads the last events only once the page has had a visitor
		out, err := exec.CommandContext(ctx, "chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
			"--disable-background-networking", "--hide-scrollbars", "--user-data-dir="+t.TempDir(), "--window-size=1160,838",
			"--blink-settings=preferredColorScheme=0", "--screenshot=../docs/pictures/page.png", page).CombinedOutput()
		t.Logf("%s", out)
		check(err)
	}
}
