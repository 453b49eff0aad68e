package careless

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxrow"
)

// content is what a table has of a message.
type content struct {
	headers map[string][]string
	payload []byte
	reason  string // of a dead letter
}

// observation has the rows of the service's database, by event id.
type observation struct{ effects, dead, held map[string][]content }

// observe reads the tables in one snapshot, because events move between them.
func (r *round) observe() observation {
	const query = `SELECT 'effects', event_id, headers, payload, '' FROM effects
		UNION ALL SELECT 'dead', event_id, headers, payload, reason FROM inbox_dead d WHERE NOT (` + inboxrow.IsNote + `)
		UNION ALL SELECT 'held', event_id, headers, payload, '' FROM inbox_held`
	tables := map[string]map[string][]content{"effects": {}, "dead": {}, "held": {}}
	var table, id, reason string
	var headers, payload []byte
	rows, _ := r.world.Conn.Query(r.t.Context(), query)
	_, err := pgx.ForEachRow(rows, []any{&table, &id, &headers, &payload, &reason}, func() error {
		c := content{payload: bytes.Clone(payload), reason: reason}
		if err := json.Unmarshal(headers, &c.headers); err != nil {
			return err
		}
		tables[table][id] = append(tables[table][id], c)
		return nil
	})
	r.check(err)
	return observation{effects: tables["effects"], dead: tables["dead"], held: tables["held"]}
}

// behindDeadLetter reports whether an earlier event of the same aggregate is dead. A later one counts only if the event
// can have been delivered after it: again, when it has had its effect or its dead letter, or after the operator has
// skipped it or an earlier one.
func (o observation) behindDeadLetter(e *event, all []*event) bool {
	before := all[:slices.Index(all, e)+1]
	again := len(o.effects[e.id])+len(o.dead[e.id]) > 0
	skipped := slices.ContainsFunc(before, func(other *event) bool { return other.aggregate == e.aggregate && other.mayBeSkipped })
	if again || skipped {
		before = all
	}
	return slices.ContainsFunc(before, func(other *event) bool {
		return other.aggregate == e.aggregate && len(o.dead[other.id]) > 0
	})
}

// verdict is what relay verify says about the service.
type verdict struct {
	exitCode int
	gone     bool // it is named as a service without JetStream consumers
	balance
}

type balance struct {
	Name              string              `json:"name"`
	Counts            map[string]int      `json:"counts"`
	Examples          map[string][]string `json:"examples"`
	BeforeStart       int                 `json:"before_start"`
	MissingPartitions []string            `json:"missing_partitions"`
}

func (r *round) verify() verdict {
	code, stdout, stderr := r.world.Do("verify", "--json", "--subject", r.subject("{topic}"),
		"--inbox-url", r.world.Database, "--pruned-before", "never")
	var answer struct {
		Consumers []balance `json:"consumers"`
		Gone      []string  `json:"consumers_gone"`
	}
	if err := json.Unmarshal([]byte(stdout), &answer); err != nil || len(answer.Consumers) == 0 {
		r.t.Fatalf("verify exits with %d:\n%s%s", code, stdout, stderr)
	}
	v := verdict{exitCode: code, gone: slices.Contains(answer.Gone, serviceName)}
	for _, b := range answer.Consumers {
		if b.Name == serviceName {
			v.balance = b
		}
	}
	r.log.Info("TEST: verify", "exit_code", code, "gone", v.gone, "balance", v.balance)
	return v
}
