package manual

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cloudevents/sdk-go/v2/binding"
	cehttp "github.com/cloudevents/sdk-go/v2/protocol/http"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The flags of docs/cloudevents.md make a message that the CloudEvents SDK reads as an event.
func TestCloudEvents(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	doc, err := os.ReadFile("../../docs/cloudevents.md")
	if err != nil {
		t.Fatal(err)
	}
	var flags []string
	for _, flag := range regexp.MustCompile(`--header '(.*?)'`).FindAllSubmatch(doc, -1) {
		flags = append(flags, "--header="+string(flag[1]))
	}
	column := regexp.MustCompile("(?s)```sql\n(DO .*?)```").FindSubmatch(doc)
	if len(flags) < 6 || column == nil {
		t.Fatalf("docs/cloudevents.md has the flags %q, and the statement %s", flags, column)
	}
	w := harness.New(t, harness.Config{})
	w.Exec(string(column[1]))
	began := time.Now().Add(-time.Minute) // the clocks of both are the same
	relay := w.Start(flags...)
	w.Exec(`INSERT INTO outbox (id, topic, payload, aggregate_id) VALUES ('4d47e190-0402-4048-bc2c-89dd54343cdc', 'order.created', '{"order": 42}', '42')`)
	w.WaitCount(1)
	harness.Stopped(t, relay)

	m := w.Messages()[0]
	// The SDK's module for NATS reads the same names as that for HTTP, but only in lower case.
	header := http.Header{}
	for name, values := range m.Header {
		if name == strings.ToLower(name) {
			header[http.CanonicalHeaderKey(name)] = values
		}
	}
	message := cehttp.NewMessage(header, nil)
	if got := message.ReadEncoding(); got != binding.EncodingBinary {
		t.Fatalf("the message is no event in binary mode: %v, %q", got, m.Header)
	}
	e, err := binding.ToEvent(t.Context(), message)
	if err != nil {
		t.Fatal(err)
	}
	if err := e.Validate(); err != nil {
		t.Error(err)
	}
	if e.ID() != m.ID || e.Type() != "order.created" || e.Source() != "/shop/orders" || e.Subject() != "42" ||
		e.DataContentType() != "application/json" || e.Time().Before(began) || e.Time().After(time.Now().Add(time.Minute)) {
		t.Errorf("%s\n%q", e, m.Header)
	}
}
