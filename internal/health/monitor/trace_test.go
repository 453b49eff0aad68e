package monitor

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

// Whoever knows an id types it, or clicks it, and reads where the event is.
func TestPageFindsAnEvent(t *testing.T) {
	sandbox.Long(t)
	b := startBrowser(t)
	now := time.Now()
	server := httptest.NewServer(scenes(now)[0].page(t, now))
	defer server.Close()
	for _, look := range []struct {
		name  string
		width int
		dark  bool
	}{{"desk", 1280, false}, {"desk-dark", 1280, true}, {"phone", 390, false}, {"phone-dark", 390, true}} {
		b.look(server.URL, look.width, look.dark)
		sandbox.WaitFor(t, 20*time.Second, look.name+": the page is there", func() (bool, error) {
			return b.eval("document.documentElement.className === 'js' && document.querySelectorAll('#events code').length === 25") == "true", nil
		})
		b.eval("document.getElementById('id').focus()")
		b.call("Input.insertText", map[string]any{"text": " order <i>42</i>&x "}, nil)
		b.call("Input.dispatchKeyEvent", map[string]any{"type": "keyDown", "key": "Enter", "windowsVirtualKeyCode": 13, "text": "\r"}, nil)
		says := func(text string) {
			t.Helper()
			sandbox.WaitFor(t, 20*time.Second, look.name+": the page says "+text, func() (bool, error) {
				got := b.eval("document.getElementById('found').innerText")
				return strings.Contains(got, text), fmt.Errorf("it says %s", got)
			})
		}
		says("order <i>42</i>&x")
		says("shipping: done")
		if got := b.eval("document.documentElement.scrollWidth"); got != fmt.Sprint(look.width) {
			t.Errorf("%s: %s wide: something sticks out", look.name, got)
		}
		if got := b.eval(lowContrast); got != `""` {
			t.Errorf("%s: hard to read: %s", look.name, got)
		}
		if shots := os.Getenv("RELAY_PAGE_SHOTS"); shots != "" {
			b.shot(filepath.Join(shots, "found-"+look.name+".png"))
		}
		b.eval("document.querySelectorAll('#events code')[2].click()")
		says(lastEvents(now)[2].EventID)
	}
	for _, line := range b.complaints {
		t.Errorf("the browser complains: %s", line)
	}
}

// Strangers cannot keep relay busy: one search runs at a time, ends soon, and has a pause behind it.
func TestTraceHasLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := New(Facts{}, sandbox.Logger(t))
		m.Find = func(ctx context.Context, _ string) finding.List {
			<-ctx.Done()
			return nil
		}
		h, began := m.Handler(), time.Now()
		first := make(chan int)
		go func() { first <- ask(t, h, "/trace?id=a").Code }()
		synctest.Wait()
		for path, want := range map[string]int{
			"/trace?id=b": http.StatusServiceUnavailable, "/trace": http.StatusBadRequest, "/trace?id=" + strings.Repeat("x", 301): http.StatusBadRequest,
		} {
			if got := ask(t, h, path).Code; got != want {
				t.Errorf("%.20s: %d, want %d", path, got, want)
			}
		}
		if got, took := <-first, time.Since(began); got != http.StatusOK || took != traceFor {
			t.Errorf("the first search: %d after %s", got, took)
		}
		if got, took := ask(t, h, "/trace?id=b").Code, time.Since(began); got != http.StatusOK || took != (2+traceRest)*traceFor {
			t.Errorf("the second search: %d after %s", got, took)
		}
	})
}
