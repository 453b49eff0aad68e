package ledger

import (
	"encoding/hex"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/relay/relay/stream"
)

// Stored ledgers depend on these bytes. The payload's checksum is the check value of CRC-32C.
func TestEntryFormat(t *testing.T) {
	e := Entry{
		Key: stream.KeyOf("00112233-4455-6677-8899-aabbccddeeff"), Sequence: 1, Committed: 2,
		Content: ContentOf("ab", []byte("123456789")), Stamp: 3, Kind: Accepted, Repair: true, Duplicate: true,
	}
	const want = "00112233445566778899aabbccddeeff" + "0000000000000001" + "0000000000000002" + "e3069283" + "0c21" + "00000003" + "04" + "06"
	if packed := e.appendTo(nil); hex.EncodeToString(packed) != want || decode(packed) != e {
		t.Errorf("%x, %+v", packed, decode(packed))
	}
}

func TestRangesAgreeWithASet(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		pick := func() Range {
			first := 1 + random.Uint64N(400)
			return Range{first, first + random.Uint64N(1+seed/2) - 1}
		}
		ranges, set := Ranges{}, map[uint64]bool{}
		for range 12 {
			added, asked, want := pick(), pick(), Range{}
			var bits Bitmap
			for s := added.First; s <= added.Last; s++ {
				set[s] = !bits.Add(s) && bits.Add(s)
			}
			if seed%2 == 0 {
				ranges.Add(added)
			} else {
				bits.AddTo(&ranges)
			}
			for s := asked.First; s <= asked.Last; s++ {
				if !set[s] {
					want = want.With(s)
				}
			}
			if got := ranges.Lacks(asked); got != want || ranges.Has(asked.First) != set[asked.First] {
				t.Fatalf("seed %d: %v lacks %v of %v, want %v", seed, ranges, got, asked, want)
			}
		}
	}
}

// A stream held 1 to 100 and now holds 91 to 100. What became of message 50, which is an hour old?
func TestHistoryExplainsRemovals(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	for name, c := range map[string]struct {
		before, after            stream.State
		stale, expired, doubtful bool
	}{
		"no limits":        {},
		"old enough":       {before: stream.State{MaxAge: time.Minute}, after: stream.State{MaxAge: time.Minute}, expired: true},
		"too young":        {before: stream.State{MaxAge: 2 * time.Hour}, after: stream.State{MaxAge: 2 * time.Hour}},
		"below the count":  {before: stream.State{MaxMsgs: 200}, after: stream.State{MaxMsgs: 200}},
		"far from full":    {before: stream.State{MaxBytes: 1 << 30}, after: stream.State{MaxBytes: 1 << 30}},
		"a limit changed":  {before: stream.State{MaxMsgs: 200}, after: stream.State{MaxMsgs: 300}, expired: true},
		"history restored": {before: stream.State{MaxMsgs: 200}, after: stream.State{MaxMsgs: 300}, stale: true, doubtful: true},
	} {
		observe := func(s stream.State, first uint64) Observation {
			s.Created, s.Retention, s.Discard, s.FirstSeq, s.LastSeq, s.Messages = now, "limits", "old", first, 100, 101-first
			return Observation{State: s, At: now}
		}
		h := StreamHistory{}.observe(observe(c.before, 1), false).observe(observe(c.after, 91), c.stale)
		if h.Expired(Entry{Sequence: 50, Committed: now.Add(-time.Hour).UnixMicro()}) != c.expired || h.DoubtfulThrough >= 50 != c.doubtful {
			t.Errorf("%s: %+v", name, h)
		}
	}
}

// A stream that was created at second 1 held sequences 5 to 10. Now it claims to be from second 100. Either NATS has only
// reset its creation time, as some versions do at a restart, or it is another stream. It is the same one if a message is from
// before second 100 (early, not late), and its sequences have not gone back.
func TestHistoryAcrossANewCreationTime(t *testing.T) {
	early, late := time.Unix(50, 0), time.Unix(150, 0)
	for name, c := range map[string]struct {
		now  stream.State
		same bool
	}{
		"reset":                 {stream.State{FirstSeq: 7, LastSeq: 12, Messages: 6, FirstTime: early}, true},
		"reset and emptied":     {stream.State{FirstSeq: 11, LastSeq: 10, LastTime: early}, true},
		"recreated":             {stream.State{}, false},
		"recreated at sequence": {stream.State{FirstSeq: 11, LastSeq: 10, LastTime: time.Unix(0, 0)}, false},
		"refilled":              {stream.State{FirstSeq: 7, LastSeq: 12, Messages: 6, FirstTime: late}, false},
		"refilled, then reset":  {stream.State{FirstSeq: 1, LastSeq: 12, Messages: 12, FirstTime: early}, false},
	} {
		var h Header
		before := stream.State{Created: time.Unix(1, 0), FirstSeq: 5, LastSeq: 10, Messages: 6}
		c.now.Created = time.Unix(100, 0)
		h.Observe(Observation{State: before})
		h.Observe(Observation{State: c.now})
		if same := h.History(IDOf(before.Created)).Stream == IDOf(c.now.Created); same != c.same || same != (len(h.Streams) == 1) {
			t.Errorf("%s: %+v", name, h.Streams)
		}
	}
}
