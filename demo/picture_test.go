package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"image"
	"image/draw"
	"image/png"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

var pictures = flag.Duration("pictures", 0, "retake the README's picture with Chromium, after this `time` under load")

// The sizes are in CSS pixels. The README shows the picture at pictureWidth, so its text is as large as the page's.
const (
	pictureWidth  = 840
	pictureHeight = 846
	headerHeight  = 46
	pictureScale  = 2 // device pixels for each CSS pixel, for dense screens
)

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
	// A steady flow, like that of the latency in the README. The demo's own writers send bursts.
	d.work(func() error {
		conn, err := pgx.Connect(ctx, d.world.url())
		if err != nil {
			return err
		}
		defer conn.Close(context.WithoutCancel(ctx))
		for tick := time.Tick(20 * time.Millisecond); err == nil; <-tick {
			_, err = checkout(ctx, conn, 1, true)
		}
		return err
	})
	select {
	case <-time.After(*pictures):
	case <-ctx.Done():
	}
	// relay reads the last events only once the page has had a visitor.
	check(sandbox.Until(ctx, leadLimit, "the page lists events", func() (bool, error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, page, http.NoBody)
		check(err)
		answer, err := http.DefaultClient.Do(request)
		check(err)
		defer answer.Body.Close()
		text, err := io.ReadAll(answer.Body)
		return bytes.Contains(text, []byte("order.placed")), err
	}))
	// At a normal priority, the browser's own start would show in the latencies.
	shot := filepath.Join(t.TempDir(), "page.png")
	out, err := exec.CommandContext(ctx, "nice", "-n", "19", "chromium", "--headless", "--no-sandbox", "--disable-gpu",
		"--disable-dev-shm-usage", "--disable-background-networking", "--hide-scrollbars", "--user-data-dir="+t.TempDir(),
		fmt.Sprintf("--window-size=%d,%d", pictureWidth, pictureHeight), fmt.Sprintf("--force-device-scale-factor=%d", pictureScale),
		"--blink-settings=preferredColorScheme=0", "--screenshot="+shot, page).CombinedOutput()
	t.Logf("%s", out)
	check(err)
	check(saveWithoutHeader(shot, "../docs/pictures/page.png"))
}

// saveWithoutHeader crops the page's header, whose version would be that of a test binary.
func saveWithoutHeader(shot, path string) error {
	data, err := os.ReadFile(shot)
	if err != nil {
		return err
	}
	whole, err := png.Decode(bytes.NewReader(data))
	if err != nil {
		return err
	}
	kept := whole.Bounds()
	kept.Min.Y += headerHeight * pictureScale
	cropped := image.NewRGBA(kept)
	draw.Draw(cropped, kept, whole, kept.Min, draw.Src)

	var encoded bytes.Buffer
	if err := png.Encode(&encoded, cropped); err != nil {
		return err
	}
	return os.WriteFile(path, encoded.Bytes(), 0o600)
}
