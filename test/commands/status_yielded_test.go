package commands

import (
	"errors"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// A lone relay gives up the slot when NATS stays away. Page and status still say what waits, and why, once.
func TestReportsAfterTheSlotIsYielded(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	broker := sandbox.JetStream(t)
	proxy, err := sandbox.StartProxy(t.Context(), broker.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	w := newWorldOn(t, sandbox.Database(t), strings.Replace(broker.URL(), broker.Addr(), proxy.Addr(), 1))
	running, address := w.startRelay("--yield-after=1s")
	w.insert(1)
	running.waitFor(t, running.log, "the first event is stored")

	// A relay that has been without NATS for --yield-after yields at the first event that it reads, and never counts
	// the others. So it reads all three behind a frozen proxy, where no attempt to connect fails.
	proxy.Freeze()
	w.insert(3)
	sandbox.WaitFor(t, 30*time.Second, "the relay has read the events", func() (bool, error) {
		text, err := pageText(t, address)
		return strings.Contains(text, "Pending 3 events"), errors.Join(err, errors.New(text))
	})
	if err := proxy.Refuse(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	proxy.Cut()

	shown := regexp.MustCompile(`(?s)Lag \d.* Pending 3 or more`)
	sandbox.WaitFor(t, 30*time.Second, "the page of the waiting relay has lag and pending events", func() (bool, error) {
		text, err := pageText(t, address)
		return strings.Contains(text, "waits for NATS") && shown.MatchString(text), errors.Join(err, errors.New(text))
	})
	status := strings.Join(strings.Fields(relay(t, w.env, "status --relay "+address).stdout), " ")
	if strings.Count(status, "connection refused") != 1 || strings.Contains(status, "--relay") || !strings.Contains(status, "waits for NATS") {
		t.Error(status)
	}
}

// pageText returns the words of the status page.
func pageText(t *testing.T, address string) (string, error) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, http.NoBody)
	if err != nil {
		return "", err
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	markup := regexp.MustCompile(`(?s)<style.*?</style>|<script.*?</script>|<[^>]*>`)
	return strings.Join(strings.Fields(markup.ReplaceAllString(string(page), " ")), " "), err
}
