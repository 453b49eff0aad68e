package commands

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

// Partitions cut off a consumer whose filter has no token for them. It has no backlog, and status and the leader still
// name it.
func TestCutOffConsumerIsNamed(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.filter("order.>")
	const says = "consumer billing gets no new events"
	subject := "--subject=" + strings.ToLower(w.stream) + ".{partition:4}.{topic}"
	leader, url := w.startRelay(subject)
	sandbox.WaitFor(t, time.Minute, "the leader names it", func() (bool, error) {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, strings.TrimSuffix(url, "/")+"/readyz", nil) // or it looks once a minute
		b.check(err)
		request.Close = true
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return false, err
		}
		return strings.Contains(leader.log.String(), says), response.Body.Close()
	})
	if got := relay(t, w.env, "status "+subject); !strings.Contains(got.stdout, says) {
		t.Errorf("%+v", got)
	}
	b.filter("*.order.>")
	if got := relay(t, w.env, "status "+subject); strings.Contains(got.stdout, says) {
		t.Errorf("with the corrected filter: %+v", got)
	}
}
