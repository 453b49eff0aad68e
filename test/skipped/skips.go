package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const module = "github.com/relay/relay/"

var (
	// logLine finds the text in the first line of a call of t.Log or t.Skip.
	logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: ?(.*)`)
	// byMarker matches the reasons that sandbox.Long, sandbox.Full and sandbox.Raced give.
	byMarker = regexp.MustCompile(`^runs (with RELAY_TEST_RUN=|in the pass with the race detector)`)
)

// event is a line of go test -json.
type event struct{ Action, Package, Test, Output string }

// skips has the names of the skipped tests under each reason.
type skips map[string][]string

// read collects the skips from the output of one or several runs of go test -json. A skip's reason is the last text
// that the test has logged.
func read(r io.Reader) (skips, error) {
	found := skips{}
	lastText := map[string]string{} // of each running test
	for decoder := json.NewDecoder(r); ; {
		var e event
		err := decoder.Decode(&e)
		if errors.Is(err, io.EOF) {
			return found, nil
		}
		if err != nil {
			return nil, err
		}
		if e.Test == "" {
			continue
		}
		name := strings.TrimPrefix(e.Package, module) + " " + e.Test
		switch e.Action {
		case "output":
			if match := logLine.FindStringSubmatch(e.Output); match != nil {
				lastText[name] = match[1]
			}
		case "skip":
			found.add(name, lastText[name])
			delete(lastText, name)
		case "pass", "fail":
			delete(lastText, name)
		}
	}
}

// add notes a skipped test once, although several passes may skip it.
func (s skips) add(name, reason string) {
	if reason == "" {
		reason = "the test gives no reason"
	}
	if !byMarker.MatchString(reason) && !slices.Contains(s[reason], name) {
		s[reason] = append(s[reason], name)
	}
}

func (s skips) String() string {
	if len(s) == 0 {
		return "No test was skipped for want of something.\n"
	}
	var text strings.Builder
	text.WriteString("Skipped for want of something:\n")
	for _, reason := range slices.Sorted(maps.Keys(s)) {
		fmt.Fprintf(&text, "  %s\n", reason)
		for _, name := range slices.Sorted(slices.Values(s[reason])) {
			fmt.Fprintf(&text, "      %s\n", name)
		}
	}
	return text.String()
}
