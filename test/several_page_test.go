package test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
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
