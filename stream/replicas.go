package stream

import (
	"cmp"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
)

// Replica is a follower of a stream that does not keep up with its leader.
type Replica struct {
	Name   string        // of its server
	Silent time.Duration // for which the leader has not heard from it; 0 if that is not known
}

const (
	// Under load a healthy replica is often not "current", since that means no lag at all. It is behind from these
	// values on.
	behindSilence = 10 * time.Second
	behindEntries = 10_000
	// restartTime outlasts the restart of a server, with its two minutes in lame duck mode.
	restartTime = 5 * time.Minute
)

// clusterInfo is the part of a stream's info about its Raft group.
type clusterInfo struct {
	Name        string    `json:"name"`
	Leader      string    `json:"leader"`
	LeaderSince time.Time `json:"leader_since"` // older servers omit it
	Replicas    []struct {
		Name    string        `json:"name"`
		Offline bool          `json:"offline"`
		Active  time.Duration `json:"active"` // since it was last heard; 0: never
		Lag     uint64        `json:"lag"`
	} `json:"replicas"`
}

// behind returns the replicas that do not keep up with the stream's leader: they are offline, lag by many entries, or
// have been silent for long. now is the server's time.
func (c clusterInfo) behind(now time.Time) (all []Replica) {
	for _, r := range c.Replicas {
		silent := r.Active           // the time since the leader last heard the replica; 0: never
		if !c.LeaderSince.IsZero() { // followers do not hear each other, so only the time as the leader counts
			leading := now.Sub(c.LeaderSince)
			silent = min(cmp.Or(silent, leading), leading) // a replica that was never heard is silent for all that time
		}
		unheard := r.Active == 0 || silent >= behindSilence
		if r.Offline || unheard || r.Lag >= behindEntries {
			all = append(all, Replica{Name: r.Name, Silent: silent})
		}
	}
	return all
}

// JudgeReplicas warns of each replica that has been silent for longer than a restart takes. One that answers may be
// catching up, which a single look cannot tell.
func (s State) JudgeReplicas() (l finding.List) {
	for _, r := range s.Behind {
		if r.Silent >= restartTime {
			l.Add(finding.Warn, "replicas", finding.StreamReplicaBehind, "start that server before you stop another; "+FullDiskFix,
				"the replica of stream %s on %s has been silent for %s", s.Name, human.OneLine(r.Name), human.Span(r.Silent))
		}
	}
	return l
}
