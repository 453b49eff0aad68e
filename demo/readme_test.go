package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// The figures differ from run to run, so only the words are compared.
func TestReadmeShowsTheBalance(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	shown := regexp.MustCompile("(?s)```\n(The balance\n.*?)```").FindSubmatch(readme)
	if shown == nil {
		t.Fatal("the README does not show the balance")
	}

	var printed strings.Builder
	b := &balance{Committed: 10, Stored: 10, Delivered: 12, Effects: 10}
	b.tell(newStory(&printed), &orders{commits: 5, rolledBack: 2})

	words := func(text string) string {
		return strings.Join(regexp.MustCompile(`[A-Za-z]+`).FindAllString(text, -1), " ")
	}
	for line := range strings.Lines(string(shown[1])) {
		if !strings.Contains(words(printed.String()), words(line)) {
			t.Errorf("the README shows %q, but the demo prints:\n%s", line, &printed)
		}
	}
}
