package checkup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
)

const testedVersion = "2.10"

// version judges the version of nats-server. It warns of one that relay is not tested with, and otherwise names the
// features that need a later one. It also warns if the stream keeps the ids of refused messages.
func (j *natsJudge) version() {
	const about = "nats_version"
	if older(j.ServerVersion, testedVersion) {
		j.Add(finding.Warn, about, finding.NATSVersion, "upgrade nats-server", "nats-server %s is older than %s: relay is not tested with it",
			j.ServerVersion, testedVersion)
		return
	}
	parts := []string{"nats-server " + j.ServerVersion}
	for _, feature := range []struct{ needs, version string }{
		{"pinned consumers need", "2.11"}, {"atomic batches need", "2.12"}, {"fast-ingest batches need", "2.14"},
	} {
		if older(j.ServerVersion, feature.version) {
			parts = append(parts, feature.needs+" "+feature.version)
		}
	}
	j.OK(about, "%s", strings.Join(parts, "; "))
	// This goes by the stream, not by ServerVersion: behind a leaf node, other servers than the connected one hold it.
	if s := j.Stream; s != nil && s.KeepsRefusedIDs() {
		j.Add(finding.Warn, about, finding.NATSVersion, "upgrade the cluster to nats-server 2.12 or later",
			"before 2.12 a replicated stream keeps the id of a message that it refused: "+
				"after a repair, another publisher or a full stream, relay needs a leader election or waits for the duplicate window (%s)",
			human.Span(s.DuplicateWindow))
	}
}

// older compares the first two numbers of versions like 2.15.3. A version that cannot be read is not older.
func older(version, than string) bool {
	var have, want [2]int
	if n, _ := fmt.Sscanf(version, "%d.%d", &have[0], &have[1]); n != 2 {
		return false
	}
	_, _ = fmt.Sscanf(than, "%d.%d", &want[0], &want[1])
	return slices.Compare(have[:], want[:]) < 0
}
