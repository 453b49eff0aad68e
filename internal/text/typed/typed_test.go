package typed

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/text/human"
)

func TestDuration(t *testing.T) {
	t.Parallel()
	for want, texts := range map[time.Duration][]string{
		168 * time.Hour:        {"168h", "7d", "1w", "7 days", "7\u00a0Days", "1 week", "168H", "P7D", "p1w"},
		36 * time.Hour:         {"1d12h", "1 d 12 h", "1.5d", "1,5 d", "1 day, 12 hours", "1 day and 12 hrs", "P1DT12H"},
		90 * time.Minute:       {"90min", "90 m", "1H30M", "PT90M", "5400 secs"},
		800 * time.Microsecond: {"0.8 ms", "800 µs", "0,800MS"},
		-24 * time.Hour:        {"-1d"},
		0:                      {"0", "0d"},
	} {
		for _, text := range texts {
			if got, err := Duration(text); got != want || err != nil {
				t.Errorf("%q: %v, %v; want %v", text, got, err, want)
			}
		}
	}
	for want, texts := range map[error][]string{
		ErrDuration: {"", "7", "d", "P", "1d12", "7 ds", "1:30", "7d # a week", "--1d"},
		errCalendar: {"1y", "3 months", "P1M"},
		errCapitalM: {"6M", "1M 15d"},
		errComma:    {"1,500s"},
		errTooLong:  {"110000d", "15000w 15000w", "99999999999999999999s"},
	} {
		for _, text := range texts {
			if got, err := Duration(text); !errors.Is(err, want) {
				t.Errorf("%q: %v, %v; want %v", text, got, err, want)
			}
		}
	}
}

func TestPrintedValuesAreReadBack(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		n := 1e7 + random.Int64N(1<<(20+random.IntN(36)))
		near := func(got int64) bool { return max(got-n, n-got) <= n/15 } // printing rounds
		span, size, count := human.ShortSpan(time.Duration(n).Seconds()), human.Size(n), human.Count(uint64(n%1e9))
		if got, err := Duration(span); err != nil || max(int64(got)-n, n-int64(got)) > n/10 {
			t.Errorf("%q: %v, %v", span, got, err)
		}
		if got, err := Size(size); err != nil || !near(int64(got)) {
			t.Errorf("%q: %v, %v", size, got, err)
		}
		if got, err := Int(count); err != nil || int64(got) != n%1e9 {
			t.Errorf("%q: %v, %v", count, got, err)
		}
	}
}

func TestSize(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]uint64{
		"1,5GB": 1.5e9, "1,25 gb": 1.25e9, "0,500GB": 5e8, "1,500MB": 1.5e9, "1,000.5kB": 1000500, "64Mi": 64 << 20,
		"67,108,864": 64 << 20, "67 108 864 bytes": 64 << 20, "1.000,5MB": 0, "-1": 0, "many": 0,
	} {
		if got, err := Size(text); got != want || (err != nil) != (want == 0) {
			t.Errorf("%q: %d, %v; want %d", text, got, err, want)
		}
	}
}

func TestTime(t *testing.T) {
	t.Parallel()
	for text, valid := range map[string]bool{
		"2026-03-04": true, "2026-03-04t00:00:00z": true, "2026-03-04 01:00:00.000+01": true, "2026-03-03 19:00:00 -0500": true,
		"2026-03-04 00:00 UTC": true, "2026-03-04T05:30:00+05:30": true, "03/04/2026": false, "2026-03-04 00:00 CST": false,
	} {
		if got, ok := Time(text); ok != valid || ok && !got.Equal(time.Date(2026, 3, 4, 0, 0, 0, 0, time.UTC)) {
			t.Errorf("%q: %v, %v", text, got, ok)
		}
	}
}

func TestReadFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "file")
	for _, c := range []struct{ saved, text, fault string }{
		{saved: "\ufeffaé ", text: "aé "},
		{saved: "\xff\xfea\x00\xe9\x00", text: "aé"},
		{saved: "\xfe\xff\x00a\x00\xe9", text: "aé"},
		{saved: "a\xe9", text: "a\xe9"},
		{saved: "a\x00b\x00", fault: "UTF-16"},
		{saved: strings.Repeat("a", MaxFileBytes+1), fault: "limit of 4 MiB"},
	} {
		if err := os.WriteFile(path, []byte(c.saved), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := ReadFile(path)
		if string(got) != c.text || (err != nil) != (c.fault != "") || err != nil && !strings.Contains(err.Error(), c.fault) {
			t.Errorf("%.20q: %.20q, %v", c.saved, got, err)
		}
	}
}
