package workflow

import (
	"context"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

// hostWatch surveys the other hosts of the database URL beside a relay, so that none of them delays it. If one has
// superseded the relay's host, the next inspection connects there, and a leader then ends its session.
type hostWatch struct {
	Pipeline
	due chan struct{} // each inspection asks for a survey; with room for one
}

// inspected follows each of the relay's inspections. A survey thus has one interval to reach the standbys, before the
// leader's next inspection acts on it and frees the slot.
func (w hostWatch) inspected(conn *pgx.Conn, catalog slot.State) {
	servers.Inspected(w.Config, conn, catalog)
	select {
	case w.due <- struct{}{}:
	default:
	}
}

func (w hostWatch) findings() finding.List { return servers.JudgeHosts(w.Config) }

// start begins a goroutine that surveys the hosts of the database URL whenever an inspection signals w.due, until stop
// is called. It warns of two writable hosts once, and again only if that finding has gone and come back.
func (w hostWatch) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var owner sync.WaitGroup
	owner.Go(func() {
		var previous finding.List // of the last survey
		for {
			select {
			case <-ctx.Done():
				return
			case <-w.due:
			}
			servers.Survey(ctx, w.Config)
			found := w.findings()
			for _, f := range found {
				if !slices.Contains(previous, f) {
					w.Log.Warn("PostgreSQL has two primaries", "code", f.Code, "reason", f.Text, "fix", f.Fix)
				}
			}
			previous = found
		}
	})
	return func() {
		cancel()
		owner.Wait()
	}
}
