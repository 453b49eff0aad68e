package setups

import (
	"slices"
	"strings"
	"testing"
)

func TestEachBlockCoversEveryPossiblePair(t *testing.T) {
	for _, tt := range []struct {
		space Space
		block uint64
		want  string
	}{
		{All(), 0, "covered 276 of 276 possible pairs"},
		{All(), 12345, "covered 276 of 276 possible pairs"},
		{WithoutFaults(), 1, "covered 171 of 171 possible pairs"},
	} {
		g := NewGenerator(tt.space)
		for i := range uint64(Block) {
			s := g.Draw(tt.block*Block + i)
			if s.Has(NoCreatedAt) && s.Has(Retention, Pruned) {
				t.Errorf("drew the impossible set-up %s", s)
			}
			g.Cover(s)
		}
		if got := g.Coverage(); !strings.HasPrefix(got, tt.want) || strings.Count(got, "impossible:") != 2 {
			t.Errorf("block %d: got %swant %s, and two impossible ones", tt.block, got, tt.want)
		}
	}
}

func TestSeedAloneDeterminesTheSetup(t *testing.T) {
	used := NewGenerator(WithoutFaults())
	used.Cover(used.Draw(3))
	if got, want := used.Draw(47), NewGenerator(WithoutFaults()).Draw(47); !slices.Equal(got, want) {
		t.Errorf("seed 47 is %s after another seed, and %s by itself", got, want)
	}
}

func TestCoverageOfOneSetupListsItsPairs(t *testing.T) {
	g := NewGenerator(All())
	g.Cover(Plain())
	if got := g.Coverage(); !strings.Contains(got, "covered 15 of 276") || !strings.Contains(got, "covered: random-uuid+limits ") {
		t.Error(got)
	}
}

func TestParse(t *testing.T) {
	for list, wantErr := range map[string]string{
		"bigserial,work-queue":    "",
		"queue":                   `"queue" is not one of: random-uuid`,
		"limits,interest":         "no set-up has all of",
		"retention,no-created-at": "no set-up has all of",
	} {
		_, err := All().Parse(list)
		if (err == nil) != (wantErr == "") || err != nil && !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%s: got %v, want %q", list, err, wantErr)
		}
	}
}
