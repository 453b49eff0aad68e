package main

import (
	"strings"
	"testing"
)

// TestDeadlines checks how soon a relay takes over, stops, recovers, refuses and confirms.
func TestDeadlines(t *testing.T) {
	defer oneCore()()
	for _, d := range deadlines() {
		t.Run(d.name, func(t *testing.T) {
			plan, res := d.play(t)
			var text strings.Builder
			if !printResult(&text, plan, res) {
				t.Error(lastLines(text.String(), 60))
			}
		})
	}
}
