package test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/internal/text/typed"
)

func exampleFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../examples/services/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestSeveralServicesShowsItsExample(t *testing.T) {
	t.Parallel()
	words := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	page := &guide{t: t, rest: manualPage(t, severalPage)}
	for _, file := range []string{"payments/payments.go", "overview/overview.go"} {
		if shown := page.block("go"); !strings.Contains(words(exampleFile(t, file)), words(shown)) {
			t.Errorf("the page has code that %s lacks:\n%s", file, shown)
		}
	}
}

// The example's NATS users have the checklist's permissions under other names, and no others.
func TestSeveralServicesHasTheChecklistsPermissions(t *testing.T) {
	t.Parallel()
	blocks := regexp.MustCompile(`(?ms)^permissions: \{.*?^\}`).FindAllString(manualPage(t, "production.md"), -1)
	relay := func(stream, prefix string) string {
		return strings.NewReplacer("OUTBOX", stream, "outbox", prefix).Replace(blocks[0])
	}
	consumer := func(stream, name string) string {
		return strings.NewReplacer("OUTBOX", stream, "shipping", name).Replace(blocks[1])
	}
	subjects := func(permissions string) []string {
		quoted := regexp.MustCompile(`"[^"]+"`).FindAllString(permissions, -1)
		return slices.Compact(slices.Sorted(slices.Values(quoted)))
	}
	page := &guide{t: t}
	page.open(severalPage, "Add a producer")
	conf := exampleFile(t, "nats.conf") + page.block("text")
	for user, permissions := range map[string]string{
		"orders_relay":   relay("ORDERS", "orders"),
		"payments_relay": relay("PAYMENTS", "payments"),
		"shipping_relay": relay("SHIPPING", "shipping"),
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
	for _, file := range []string{"orders.env", "payments.env", "payments.env"} { // the page copies the last one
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

// The page's roles have the checklist's grants under other names, and no others.
func TestSeveralServicesHasTheChecklistsGrants(t *testing.T) {
	t.Parallel()
	grant := regexp.MustCompile(`(?m)^GRANT .*`)
	reader := &guide{t: t}
	reader.open("production.md", "Grant the privileges")
	want := grant.FindAllString(reader.block("sql")+"\n"+reader.block("sql"), -1)
	reader.open(severalPage, "Create the outbox")
	renamed := strings.NewReplacer("${SERVICE}_", "", "$SERVICE", "app").Replace(reader.block("sh"))
	if got := grant.FindAllString(renamed, -1); len(got) == 0 || !slices.Equal(got, want) {
		t.Errorf("the page grants %q, and the checklist %q", got, want)
	}
}
