package balance

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// healerBesideAPrimary returns a healer whose URL also names another writable server.
func healerBesideAPrimary(t *testing.T) *healer {
	t.Helper()
	own := sandbox.PG(t)
	other, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: own.Major()})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = other.Close() })
	conn, err := pgx.Connect(t.Context(), own.URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { servers.HangUp(t.Context(), conn) })

	h := &healer{Heal: Heal{Timeout: sandbox.Patience}, conn: conn}
	h.Slot = slot.Config{Slot: sandbox.Name(t), Publication: "relay", Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}}
	h.DatabaseURL = strings.Replace(own.URL("postgres"), own.Addr(), own.Addr()+","+other.Addr(), 1)
	if h.Database, err = pgx.ParseConfig(h.DatabaseURL); err != nil {
		t.Fatal(err)
	}
	return h
}

// No login can meet the limit for a silent host here, as that of a busy primary may not.
func TestSlowPrimaryCountsOnceItWasSeen(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	h := healerBesideAPrimary(t)
	hurried := limits.With(t.Context(), limits.Set{Connect: sandbox.Patience, Precedence: time.Nanosecond})
	finds := func(foundBefore bool) bool {
		hosts, err := h.askOtherHosts(hurried, foundBefore)
		if err != nil || len(hosts) != 1 {
			t.Fatalf("the other hosts are %+v: %v", hosts, err)
		}
		return hosts[0].Writable
	}
	if finds(false) {
		t.Error("the repair waits for a host that has never answered")
	}
	if !finds(true) {
		t.Error("the repair misses a primary that it has found before")
	}
	servers.Survey(sandbox.Patient(t), h.Config.Config)
	if !finds(false) {
		t.Error("the repair misses a primary of which the relay has warned")
	}
}
