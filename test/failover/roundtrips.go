//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/setups"
)

const (
	mostRoundTrips = 102 // one of them reads the time of the rollback, for its alert
	// The short path also looks up two indexes, samples the ids, fetches rows by id, and stores the duty to sweep.
	shortPathTrips = 12
)

// countRoundTrips counts the answers that a relay waits for from its start, through a repair after a promotion, until it
// publishes the first event of the new slot. Each login counts as one. The repair's heartbeat does not count: nothing waits for
// it, and a slow machine has more of them.
func countRoundTrips(ctx context.Context, o options, out io.Writer) error {
	p := &promotion{circumstances: circumstances{end: lagging, commitTimes: true}}
	p.options, p.setup, p.drawn, p.out = o, setup{name: "round-trips"}, setups.Plain(), out
	return p.play(ctx, func(ctx context.Context) error {
		if err := p.startPair(ctx); err != nil {
			return err
		}
		if err := p.startTwoRelays(ctx); err != nil {
			return err
		}
		return p.whileWriting(ctx, p.startAfterPromotion)
	})
}

func (p *promotion) startAfterPromotion(ctx context.Context) error {
	if err := p.flowing(ctx); err != nil {
		return err
	}
	most := int64(mostRoundTrips)
	if p.shortPath {
		most += shortPathTrips
		if err := p.awaitPoint(ctx); err != nil {
			return err
		}
	}
	if err := pause(ctx, warmUp); err != nil {
		return err
	}
	old, from := p.ledger.server(), p.ledger.size()
	if err := p.address.Refuse(ctx, true); err != nil { // the leader keeps its connection, and no relay reaches the next primary
		return err
	}
	if err := p.promote(ctx); err != nil {
		return err
	}
	for _, relay := range p.running {
		if err := relay.Kill(); err != nil {
			return err
		}
	}
	if _, err := p.awaitCommit(ctx, from, old); err != nil {
		return err
	}
	if p.logs != "" { // shows what the round trips are for
		if err := p.primary.query(ctx, "postgres", "ALTER ROLE "+setups.Role+" SET log_min_duration_statement = 0"); err != nil {
			return err
		}
		p.closers = append(p.closers, p.keepServerLog)
	}
	var answers, atFirstEvent atomic.Int64
	p.address.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		switch {
		case m.ToServer:
		case m.Type == 'Z', m.Type == 'W': // ReadyForQuery, CopyBothResponse
			answers.Add(1)
		case m.Type == 'I': // EmptyQueryResponse, to a heartbeat
			answers.Add(-1)
		}
		return sandbox.Forward
	})
	toBroker, err := sandbox.StartProxy(ctx, p.broker.Addr())
	if err != nil {
		return err
	}
	p.closers = append(p.closers, toBroker.Close)
	p.program.Env = append(slices.Clone(p.program.Env), "NATS_URL="+strings.Replace(p.broker.URL(), p.broker.Addr(), toBroker.Addr(), 1))
	toBroker.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if sandbox.IsPublish(m) && !bytes.Contains(m.Body, []byte("Relay-Repaired")) {
			atFirstEvent.CompareAndSwap(0, answers.Load())
		}
		return sandbox.Forward
	})
	listen, err := sandbox.FreeAddr(ctx)
	if err == nil {
		err = p.address.Refuse(ctx, false)
	}
	if err == nil {
		err = p.startRelay(ctx, listen)
	}
	if err == nil {
		err = await(ctx, "the new slot delivers", func() (bool, error) { return atFirstEvent.Load() > 0, nil })
	}
	if err != nil {
		return err
	}
	if p.say("%d round trips to PostgreSQL from a relay's start through a repair to the next event", atFirstEvent.Load()); atFirstEvent.Load() > most {
		return fmt.Errorf("%d round trips, over the limit of %d", atFirstEvent.Load(), most)
	}
	return nil
}

func (p *promotion) keepServerLog() error {
	text, err := p.next.Log()
	return errors.Join(err, os.WriteFile(filepath.Join(p.logs, p.setup.name+"-postgres.log"), []byte(text), 0o600))
}
