package stream

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go"
)

// KeepsRefusedIDs reports whether the stream's leader may treat the retry of a refused message as a duplicate. Before
// NATS 2.12 a cluster records the id first and checks the message afterwards. The followers do not have such ids.
func (s State) KeepsRefusedIDs() bool { return s.Replicas > 1 && s.APILevel < atomicAPILevel }

// StepDown asks the leader of a stream to hand over to a follower. It does not wait for the election.
func StepDown(ctx context.Context, nc *nats.Conn, domain, name string) error {
	if err := apiRequest(ctx, nc, domain, "STREAM.LEADER.STEPDOWN."+name, nil, &struct{}{}); err != nil {
		return explain(fmt.Errorf("ask the leader of stream %q to step down: %w", name, err))
	}
	return nil
}

// fromFollower reports whether a stream's info is not from its leader. Followers answer during an election, and one
// does while the stream is new. Their state can lack acked messages.
func fromFollower(answer []byte) bool {
	type peer struct {
		Name string `json:"name"`
	}
	var info struct {
		Cluster struct {
			Leader   string `json:"leader"`
			Replicas []peer `json:"replicas"`
		} `json:"cluster"`
	}
	err := json.Unmarshal(answer, &info) // the caller reports a malformed answer
	c := info.Cluster
	replicated := err == nil && len(c.Replicas) > 0
	leaderIsAnother := slices.Contains(c.Replicas, peer{c.Leader}) // the list has the servers besides the answering one
	return replicated && (c.Leader == "" || leaderIsAnother)
}
