package stream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
)

// Account has the limits of the account in JetStream, and what it uses. A limit that is not set is -1 or 0.
type Account struct {
	Memory  int64 `json:"memory"`  // bytes
	Storage int64 `json:"storage"` // bytes
	Limits  struct {
		MaxMemory  int64 `json:"max_memory"`
		MaxStorage int64 `json:"max_storage"`
	} `json:"limits"`
	API struct {
		Level int `json:"level"`
	} `json:"api"`

	details *accountDetails // a pointer keeps Account comparable
}

// accountDetails has either limits for all streams, or a tier for each number of replicas.
type accountDetails struct {
	tier
	Tiers map[string]tier `json:"tiers"`
}

type tier struct {
	Memory  int64 `json:"memory"`
	Storage int64 `json:"storage"`
	Limits  struct {
		MaxMemory        int64 `json:"max_memory"`
		MaxStorage       int64 `json:"max_storage"`
		MaxBytesRequired bool  `json:"max_bytes_required"`
	} `json:"limits"`
}

// Quota is the part of an account's limits that applies to a stream.
type Quota struct {
	Tier             string // R1, R3 and so on; empty if the account has no tiers
	Used, Limit      int64  // bytes; a limit that is not set is -1 or 0
	MaxBytesRequired bool   // a stream must have max_bytes
}

// Quota returns the account's storage limit and usage for streams with the replicas and the storage type of s. An
// account has either limits for all streams, or a tier of limits for each number of replicas. ok is false if it has
// tiers, but none for s.
func (a *Account) Quota(s State) (q Quota, ok bool) {
	t := tier{Memory: a.Memory, Storage: a.Storage}
	copies := int64(1)
	t.Limits.MaxMemory = a.Limits.MaxMemory
	t.Limits.MaxStorage = a.Limits.MaxStorage
	switch d := a.details; {
	case d == nil: // the account is not from AskAccount, so only its exported fields are known
	case len(d.Tiers) == 0:
		t = d.tier
	default:
		copies = int64(max(s.Replicas, 1)) // a tier's usage counts every replica, its limit one
		q.Tier = fmt.Sprint("R", copies)
		t = d.Tiers[q.Tier]
		if t.Limits == (tier{}).Limits { // there is no such tier
			return q, false
		}
	}
	q.Used = t.Storage / copies
	q.Limit = t.Limits.MaxStorage
	q.MaxBytesRequired = t.Limits.MaxBytesRequired
	if s.Storage == "memory" {
		q.Used = t.Memory / copies
		q.Limit = t.Limits.MaxMemory
	}
	return q, true
}

// accountPatience bounds the wait for the answer: JetStream answers at once or never.
const accountPatience = 3 * time.Second

// AskAccount asks JetStream for the account's limits and usage.
func AskAccount(ctx context.Context, nc *nats.Conn, domain string) (*Account, error) {
	ctx, cancel := context.WithTimeout(ctx, accountPatience)
	defer cancel()
	var account Account
	var answer json.RawMessage
	err := apiRequest(ctx, nc, domain, "INFO", nil, &answer)
	if err == nil {
		// The same answer is decoded twice, because json does not fill the unexported details.
		err = errors.Join(json.Unmarshal(answer, &account), json.Unmarshal(answer, &account.details))
	}
	if err != nil {
		return nil, explain(fmt.Errorf("ask JetStream about the account: %w", err))
	}
	return &account, nil
}
