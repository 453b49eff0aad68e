package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/relay/relay/test/mutant"
)

// catch tells whether and how a mutant was caught.
type catch struct {
	Mutant    string  `json:"mutant"`
	About     string  `json:"about"`
	Caught    bool    `json:"caught"`
	Rule      string  `json:"rule,omitempty"`
	Text      string  `json:"text,omitempty"`
	Seed      uint64  `json:"seed,omitempty"`
	Plan      string  `json:"plan,omitempty"` // the plan from the corpus that caught it, if no seed did
	Schedules int     `json:"schedules"`      // number of schedules until it was caught
	Seconds   float64 `json:"seconds"`
}

// runMutants runs the same seeds with every mutant. It prints which check has caught the
// mutant, and after how many schedules.
func (o options) runMutants(ctx context.Context, w io.Writer) (bool, error) {
	root, err := mutant.Repository(ctx)
	if err != nil {
		return false, err
	}
	var names []string
	if o.only != "" {
		names = []string{o.only}
	}
	mutants, err := mutant.Read(root, names...)
	if err != nil {
		return false, err
	}
	dir, err := os.MkdirTemp("", "sim-mutants-")
	if err != nil {
		return false, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	all := true
	for _, m := range mutants {
		c, err := o.try(ctx, m, root, dir)
		if err != nil {
			return false, err
		}
		all = all && c.Caught
		o.tell(w, c)
	}
	return all, ctx.Err()
}

func (o options) try(ctx context.Context, m mutant.Mutant, root, dir string) (catch, error) {
	c := catch{Mutant: m.Name, About: m.About}
	program, err := m.Build(ctx, root, dir, "./test/sim")
	if err != nil {
		return c, err
	}
	o.keepOn = false
	sum, err := o.spread(ctx, program)
	if err != nil {
		return c, err
	}
	c.Schedules, c.Seconds = sum.Schedules, sum.Seconds
	if len(sum.Failed) > 0 {
		f := sum.Failed[0]
		c.Caught, c.Rule, c.Text, c.Seed = true, string(f.Rule), f.Text, f.Seed
		return c, nil
	}
	if err := c.playCorpus(ctx, program, root); err != nil || c.Caught {
		return c, err
	}
	return c, c.play(ctx, program, "--deadlines")
}

// playCorpus tries the plans of the corpus, for combinations that random plans produce too rarely.
func (c *catch) playCorpus(ctx context.Context, program, root string) error {
	paths, err := filepath.Glob(filepath.Join(root, corpusFolder, "*.json"))
	if err != nil {
		return err
	}
	for _, path := range paths {
		if err := c.play(ctx, program, "--play", path, "--json"); err != nil {
			return err
		}
		if c.Caught {
			c.Plan = filepath.Base(path)
			return nil
		}
	}
	return nil
}

// play runs the mutant's program with flags that make it print one outcome, and notes a violation.
func (c *catch) play(ctx context.Context, program string, flags ...string) error {
	out, err := exec.CommandContext(ctx, program, flags...).Output() //nolint:gosec // just built
	var one outcome
	if broken := json.Unmarshal(out, &one); broken != nil {
		return errors.Join(fmt.Errorf("run with %s: %w", flags, broken), err)
	}
	c.Caught = one.Rule != ""
	c.Rule = string(one.Rule)
	c.Text = one.Text
	return nil
}

func (o options) tell(w io.Writer, c catch) {
	if o.json {
		_ = json.NewEncoder(w).Encode(c)
		return
	}
	verdict := "NOT CAUGHT"
	if c.Caught {
		verdict = c.Rule
	}
	text, _, _ := strings.Cut(c.Text, "\n")
	if c.Plan != "" {
		text = c.Plan + ": " + text
	}
	_, _ = fmt.Fprintf(w, "%-28s %5d schedules %6.1f s  %s\n%28s %s\n%28s %s\n",
		c.Mutant, c.Schedules, c.Seconds, verdict, "", c.About, "", cmp.Or(text, "-"))
}
