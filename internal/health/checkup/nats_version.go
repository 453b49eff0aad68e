package checkup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/stream"
)

const aboutClusterVersion = "cluster_version"

const testedVersion = "2.10"

// clusterVersion is the oldest version that keeps the replicas of a full stream alike. Before it, each replica expires
// messages by its own timer and checks the stream's limits by itself, so a follower can refuse what the leader has acked.
const clusterVersion = "2.14"

const upgradeCluster = "upgrade every server of the cluster to nats-server " + clusterVersion + " or later"

// version judges the version of nats-server. It warns of one that relay is not tested with, and otherwise names the
// features that need a later one. It also warns of what an older cluster does to the stream.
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
	// The rest goes by the stream, not by ServerVersion: behind a leaf node, other servers than the connected one hold it.
	s := j.Stream
	if s == nil {
		return
	}
	if s.KeepsRefusedIDs() {
		j.Add(finding.Warn, about, finding.NATSVersion, upgradeCluster,
			"before 2.12 a replicated stream keeps the id of a message that it refused: "+
				"after a repair, another publisher or a full stream, relay needs a leader election or waits for the duplicate window (%s)",
			human.Span(s.DuplicateWindow))
	}
	if replicatedOnOldServers(s) && canFill(s) {
		j.Add(finding.Warn, aboutClusterVersion, finding.NATSVersion, oldClusterFix(s), "%s", oldClusterText(s))
	}
}

// onOldServers reports whether the stream's leader is older than clusterVersion. Clients do not learn the followers'
// versions.
func onOldServers(s *stream.State) bool {
	return s.ServerVersion == "" || older(s.ServerVersion, clusterVersion)
}

func replicatedOnOldServers(s *stream.State) bool { return s.Replicas > 1 && onOldServers(s) }

// canFill reports whether the stream has a limit on its size, in bytes or in messages.
func canFill(s *stream.State) bool { return s.MaxBytes > 0 || s.MaxMsgs > 0 }

// oldClusterText says what can happen to a replicated stream on old servers.
func oldClusterText(s *stream.State) string {
	return fmt.Sprintf("the leader of stream %s runs nats-server %s: before %s, the replicas drift apart if messages expire "+
		"while the stream is at a size limit, and an election can then lose acked events",
		s.Name, cmp.Or(s.ServerVersion, "2.10 or older"), clusterVersion)
}

// oldClusterFix returns the fix for a replicated stream on old servers. Until the upgrade the stream must not fill:
// a disk that fills stops delivery, but replicas that differ lose events.
func oldClusterFix(s *stream.State) string {
	if !canFill(s) {
		return upgradeCluster
	}
	unlimited := "--max-bytes=-1"
	if s.MaxMsgs > 0 {
		unlimited += " --max-msgs=-1"
	}
	return upgradeCluster + "\nuntil then, keep the limit so high that the stream never fills, or else remove it as follows; " +
		"you must then watch the servers' storage yourself, because the stream can use up the room of all others\n" +
		editStream(s, unlimited)
}

// editStream returns the lines of a fix that change the stream with these flags, and have relay accept the change.
func editStream(s *stream.State, flags string) string {
	return "nats stream edit " + quote.Shell(s.Name) + " " + flags + "  # as a NATS administrator\nrelay stream accept"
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
