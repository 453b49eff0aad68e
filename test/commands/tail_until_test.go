package commands

import (
	"slices"
	"testing"
)

// A limit would take in later messages for those that are gone.
func TestTailEndsAtASequence(t *testing.T) {
	t.Parallel()
	s := newSearched(t)
	s.storeOrders()
	stream, err := s.admin.Stream(t.Context(), "OUTBOX")
	if err != nil {
		t.Fatal(err)
	}
	for _, gone := range []uint64{2, 5} {
		if err := stream.DeleteMsg(t.Context(), gone); err != nil {
			t.Fatal(err)
		}
	}
	for args, want := range map[string][]int{
		"--since 2 --until 4":                                    {3, 4},
		"--since 2 --until 5":                                    {3, 4},
		"--since 5 --until 5":                                    nil,
		"--since 28 --until 100":                                 {28, 29},
		"--since 1h --until 3":                                   {1, 3},
		"--since 2 --until 5 --subject-filter outbox.order.*":    {3, 4},
		"--since 3 --until 8 --subject-filter outbox.parcel.*":   {7, 8},
		"--since 3 --until 100 --subject-filter outbox.parcel.*": {7, 8, 9},
	} {
		if got := sequencesOf(t, s.must("tail --json "+args).stdout); !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", args, got, want)
		}
	}
	for args, cause := range map[string]string{
		"--until 4":             "give --since, too",
		"--since 5 --until 4":   "not below --since",
		"--since 1 --until 0":   "want a sequence",
		"--since 1 --until 10m": "want a sequence",
	} {
		got := relay(t, s.env, "tail "+args)
		if got.code != 2 {
			t.Errorf("%s: exit code %d", args, got.code)
		}
		shows(t, got, cause)
	}
}
