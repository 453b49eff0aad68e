package outbox

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestTimestampsAreReadAsPostgresWritesThem(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		at := time.UnixMicro(random.Int64N(4e15)).UTC().Truncate([]time.Duration{1, time.Millisecond, time.Second}[random.IntN(3)])
		for _, zone := range []string{"", "+00"} {
			text := at.Format("2006-01-02 15:04:05.999999") + zone
			if got := parseTimestamp([]byte(text)); got != at.UnixMicro() {
				t.Fatalf("%s: %d, want %d", text, got, at.UnixMicro())
			}
		}
	}
	for _, text := range []string{
		"", "+00", "infinity", "1700000000", "2026-01-02", "2026-01-02T03:04:05Z", "2026-01-02 03:04:05+01", "0044-03-15 00:00:00+00 BC",
		"12026-01-02 03:04:05+00", "2026-01-02 03:04:05.1234567",
	} {
		if got := parseTimestamp([]byte(text)); got != 0 {
			t.Errorf("%q: %d, want 0", text, got)
		}
	}
}
