package stream

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"
)

func TestReplicasBehind(t *testing.T) {
	t.Parallel()
	const long, just = `"leader_since": "2026-01-01T11:00:00Z",`, `"leader_since": "2026-01-01T11:59:58Z",`
	for name, c := range map[string]struct {
		leader, replica  string
		silent           time.Duration
		behind, warnings int
	}{
		"healthy under load":              {long, `"current": false, "lag": 40`, time.Millisecond, 0, 0},
		"restarting":                      {long, `"offline": true`, 3 * time.Minute, 1, 0},
		"catching up":                     {long, `"lag": 500000`, time.Millisecond, 1, 0},
		"dead":                            {long, `"offline": true`, 6 * time.Minute, 1, 1},
		"dead, on an older server":        {"", `"offline": true`, 6 * time.Minute, 1, 1},
		"up without JetStream":            {long, `"lag": 3`, 6 * time.Minute, 1, 1},
		"never heard":                     {long, `"offline": true`, 0, 1, 1},
		"never heard, by an older server": {"", `"current": false`, 0, 1, 0},
		"restarting during an election":   {just, `"offline": true`, time.Hour, 1, 0},
	} {
		var info streamInfo
		answer := fmt.Appendf(nil, `{"ts": "2026-01-01T12:00:00Z", "cluster": {"name": "c", "leader": "n1", %s
			"replicas": [{"name": "n2", "active": %d, %s}]}}`, c.leader, c.silent, c.replica)
		if err := json.Unmarshal(answer, &info); err != nil {
			t.Fatal(err)
		}
		if s := info.stream(); len(s.Behind) != c.behind || len(s.JudgeReplicas()) != c.warnings {
			t.Errorf("%s: behind %v, warnings %v", name, s.Behind, s.JudgeReplicas())
		}
	}
}
