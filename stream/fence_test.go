package stream

import (
	"strings"
	"testing"

	"github.com/relay/relay/finding"
)

func TestFence(t *testing.T) {
	t.Parallel()
	private := func(s *State) { s.Subjects = []string{"s.own.>"} }
	for name, c := range map[string]struct {
		change      func(*State)
		given, want Fence
		level       finding.Level
		says        string
	}{
		"private":           {private, "", FenceStream, finding.OK, "only"},
		"shared":            {func(*State) {}, FenceAuto, FenceSubject, finding.OK, "atomic"},
		"sources":           {func(s *State) { private(s); s.Sources = true }, "", FenceSubject, finding.OK, "atomic"},
		"wide, but private": {func(*State) {}, FenceStream, FenceStream, finding.OK, "only"},
		"not atomic":        {func(s *State) { s.AllowAtomic = false }, "", FenceStream, finding.Warn, "nats stream edit S --allow-batch"},
		"2.11":              {func(s *State) { s.AllowAtomic, s.APILevel = false, 1 }, "", FenceStream, finding.Warn, "--fence subject"},
		"2.10":              {func(s *State) { s.AllowAtomic, s.APILevel = false, 0 }, FenceSubject, FenceSubject, finding.Fail, "2.11"},
		"transform":         {func(s *State) { s.SubjectTransform = true }, "", FenceStream, finding.Warn, "--fence none"},
		"interest":          {func(s *State) { s.Retention = "interest" }, "", FenceStream, finding.Warn, "--fence none"},
		"republish":         {func(s *State) { private(s); s.Republish = true }, "", FenceStream, finding.Warn, "source"},
		"unfenced":          {func(s *State) { s.Republish = true }, FenceNone, FenceNone, finding.OK, "duplicates"},
	} {
		s := State{Name: "S", Subjects: []string{"s.>"}, Retention: "limits", AllowAtomic: true, APILevel: 2}
		c.change(&s)
		got, f := s.Fence(c.given, "s.own.{topic}"), s.JudgeFence(c.given, "s.own.{topic}")[0]
		if got != c.want || f.Level != c.level || !strings.Contains(f.Text+f.Fix, c.says) {
			t.Errorf("%s: fence %s, %+v", name, got, f)
		}
	}
}
