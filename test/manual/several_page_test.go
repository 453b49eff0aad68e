package manual

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/internal/text/typed"
	"github.com/relay/relay/test/reference"
)

func exampleFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../examples/services/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestSeveralServicesShowsItsExample(t *testing.T) {
	t.Parallel()
	words := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	page := &guide{t: t, rest: reference.ManualPage(t, severalPage)}
	for _, file := range []string{"payments/payments.go", "overview/overview.go"} {
		if shown := page.block("go"); !strings.Contains(words(exampleFile(t, file)), words(shown)) {
			t.Errorf("the page has code that %s lacks:\n%s", file, shown)
		}
	}
}

// The example's NATS users have the checklist's permissions under other names, and no others.
func TestSeveralServicesHasTheChecklistsPermissions(t *testing.T) {
	t.Parallel()
	relay := func(stream, prefix string) string {
		return checklistPermissions(t, reference.Names{"STREAM": stream, "PREFIX": prefix})[0]
	}
	consumer := func(stream, name string) string {
		return checklistPermissions(t, reference.Names{"STREAM": stream, "CONSUMER": name})[1]
	}
	subjects := func(permissions string) []string {
		quoted := regexp.MustCompile(`"[^"]+"`).FindAllString(permissions, -1)
		return slices.Compact(slices.Sorted(slices.Values(quoted)))
	}
	conf := exampleFile(t, "nats.conf")
	for user, permissions := range map[string]string{
		"orders_relay":   relay("ORDERS", "orders"),
		"payments_relay": relay("PAYMENTS", "payments"),
		"payments":       consumer("ORDERS", "payments"),
		"overview":       consumer("ORDERS", "overview_orders") + consumer("PAYMENTS", "overview_payments"),
	} {
		got := subjects(natsEntry(t, conf, user))
		if want := subjects(permissions); !slices.Equal(got, want) {
			t.Errorf("%s has the subjects %v, want %v", user, got, want)
		}
	}
}

// A stream without a limit could use up the room of the others, and the server must have room for all the limits.
func TestSeveralServicesLimitsEachStream(t *testing.T) {
	t.Parallel()
	var conf server.Options
	if err := conf.ProcessConfigString(exampleFile(t, "nats.conf")); err != nil {
		t.Fatal(err)
	}
	var reserved int64
	for _, file := range []string{"orders.env", "payments.env"} {
		limit := regexp.MustCompile(`RELAY_MAX_BYTES=(\w+)`).FindStringSubmatch(exampleFile(t, file))
		if limit == nil {
			t.Fatalf("%s has no limit for its stream", file)
		}
		bytes, err := typed.Size(limit[1])
		if err != nil {
			t.Fatal(err)
		}
		reserved += int64(bytes)
	}
	if !conf.JetStream || conf.JetStreamMaxStore <= reserved {
		t.Errorf("max_file_store is %d, and the streams reserve %d bytes", conf.JetStreamMaxStore, reserved)
	}
}

// The example's roles have the checklist's privileges on tables and sequences, and no others.
func TestSeveralServicesHasTheChecklistsGrants(t *testing.T) {
	t.Parallel()
	checklist := reference.Checklist(t, reference.Names{"DELIVERY_ROLE": "${SERVICE}_relay", "APP_ROLE": "$SERVICE"})
	want := tableGrants(section(t, checklist, "Grant the privileges"))
	if got := tableGrants(exampleFile(t, "README.md")); len(got) == 0 || !slices.Equal(got, want) {
		t.Errorf("the example grants %q, and the checklist %q", got, want)
	}
}
