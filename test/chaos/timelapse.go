package main

import (
	"cmp"
	"context"
	"path/filepath"
	"time"

	"github.com/relay/relay/test/mutant"
)

// With --routine, relay deletes rows after a second.
const (
	period       = time.Second
	streamMaxAge = 15 * period // with --max-age; a restart must be shorter, as in production
)

// timelapse has the constants that fit relay's schedule and sizes to that period. Its logic is unchanged.
func timelapse() map[string]string {
	return map[string]string{
		"internal/workflow.retentionStart":                       "250 * time.Millisecond",
		"internal/workflow.retentionMinPause|retentionMostOften": "250 * time.Millisecond",
		"internal/evidence/ledger.segmentEntries":                "32", // several segments in each period
		"internal/evidence/ledger.mostPlaceholders|mostClaims":   "2",  // a list that grows with age reaches its cap in a few periods
		"internal/evidence/rowset.SmallBlocks":                   "0",  // the table is audited like a large one
		"internal/evidence/audit.routinePause":                   "4 * time.Second",
		"internal/evidence/audit.mostPiece":                      "2", // a sweep has several pieces
		"internal/evidence/audit.yieldMost":                      "time.Second",
		"internal/evidence/audit.staleAfter":                     "15 * time.Second", // longer than a pass takes on a busy machine
		"stream.DefaultDuplicateWindow":                          "100 * time.Millisecond",
		"stream.shortMaxAge":                                     "time.Second",
	}
}

// timelapseArgs are the flags of relay run that go with these constants.
func timelapseArgs() []string {
	return []string{"--retention=" + period.String(), "--audit-every=250ms", "--audit-sweep-rate=100kB"}
}

// buildTimelapse builds such a relay from the sources in a folder, by default from this repository.
func buildTimelapse(ctx context.Context, source, dir string) (string, error) {
	repository, err := mutant.Repository(ctx)
	if err != nil {
		return "", err
	}
	root, err := filepath.Abs(cmp.Or(source, repository))
	if err != nil {
		return "", err
	}
	variant, err := mutant.WithConstants(root, "timelapse", timelapse())
	if err != nil {
		return "", err
	}
	return variant.Build(ctx, root, dir, ".")
}
