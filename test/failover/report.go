//go:build linux

package main

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

func (r *run) say(format string, args ...any) {
	_, _ = fmt.Fprintf(r.out, "%s %-15s %s\n", time.Now().Format(time.TimeOnly), r.setup, fmt.Sprintf(format, args...))
}

// logTails returns the last lines of every process.
func (r *run) logTails() string {
	const keep = 15
	var b strings.Builder
	for _, path := range r.logFiles {
		text, err := os.ReadFile(path)
		if err != nil {
			text = fmt.Appendln(nil, err)
		}
		lines := slices.Collect(strings.Lines(string(text)))
		for _, line := range lines[max(0, len(lines)-keep):] {
			b.WriteString("  " + filepath.Base(path) + ": " + line)
		}
	}
	return b.String()
}

func report(out io.Writer, runs []*run) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(w, "\nset-up\tfrom the first commit after\ttimes\tmedian\tmax")
	for _, r := range runs {
		delays := map[string][]float64{}
		for _, o := range r.outcomes {
			delays[o.String()] = append(delays[o.String()], o.delay.Seconds())
		}
		for _, name := range slices.Sorted(maps.Keys(delays)) {
			d := slices.Sorted(slices.Values(delays[name]))
			n := len(d)
			_, _ = fmt.Fprintf(w, "%s\t%s\t%d\t%.1f s\t%.1f s\n", r.setup, name, n, (d[(n-1)/2]+d[n/2])/2, d[n-1])
		}
	}
	_, _ = fmt.Fprintln(w, "\nset-up\tevents\tundelivered\tduplicated\treordered\tdelivered, then rolled back\trefused")
	for _, r := range runs {
		if t := r.tally; t != nil {
			_, _ = fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%d\t%t\n", r.setup, t.rows, t.lost, t.duplicated, t.reordered, t.rolledBack, r.refused)
		}
	}
	return w.Flush()
}
