// Package pipeline runs relay inside a Go program.
//
// A [Pipeline] is one outbox with its stream, and its methods run the same code as the commands of the same names. It
// handles no signals, opens no port and leaves the runtime's settings alone, so a process can have any number of
// pipelines. [finding.Fix] returns the advice that belongs to an error.
package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/relay/relay/internal/workflow"
)

// ErrRunning is returned by Run while another call of Run on the same Pipeline is active.
var ErrRunning = errors.New("the pipeline is already running")

// ErrSetupConflict means that the Config contradicts the set-up that is stored with the slot: see Config.ChangeSetup.
var ErrSetupConflict = workflow.ErrSetupConflict

// defaultWait is how long a comparison waits for pending events.
const defaultWait = 30 * time.Second

// Pipeline is one outbox with its stream. It is safe for concurrent use, and holds connections only during a call.
type Pipeline struct {
	flow    workflow.Pipeline
	options workflow.RunOptions
	running atomic.Bool
	handler workflow.Switch
}

// New checks the configuration. It does not connect.
func New(c Config) (*Pipeline, error) {
	s, err := c.servers()
	if err != nil {
		return nil, err
	}
	if c.Retention < 0 {
		return nil, fmt.Errorf("retention %s: must not be negative", c.Retention)
	}
	newStream, err := c.newStream()
	if err != nil {
		return nil, err
	}
	p := &Pipeline{
		flow: workflow.Pipeline{
			Config: s, Given: c.setup(), ChangeSetup: c.ChangeSetup, RepairLostSlot: c.RepairLostSlot, Log: cmp.Or(c.Log, slog.Default()),
		},
		options: c.runOptions(),
	}
	p.flow.NewStream = newStream
	p.flow.CheckFunction = c.CheckFunction
	p.flow.OrderedIDs = c.OrderedIDs
	p.options.Serve = p.handler.Serve
	if err := p.flow.Validate(p.options); err != nil {
		return nil, err
	}
	return p, nil
}

// Setup creates what is missing of tables, stream, publication and slot. It is idempotent, but fails while a server is
// down, so a service that must start during an outage calls it with its migrations, and only Run at its start. Setup
// refuses to recreate a lost slot, which would skip events: use Repair. With Config.RepairLostSlot it leaves such a
// slot to Run.
func (p *Pipeline) Setup(ctx context.Context) error {
	flow, err := p.flow.Resolve(ctx)
	if err != nil {
		return err
	}
	done, err := flow.Setup(ctx)
	if done.Stream != nil {
		for _, f := range done.Stream.Warnings {
			flow.Log.Warn("a setting of the stream is a risk", "code", f.Code, "reason", f.Text, "fix", f.Fix)
		}
	}
	return err
}

// Run delivers events until ctx ends, then drains and returns nil. It stands by while another process holds the slot,
// and outlasts outages of both servers. It returns an error only if a retry cannot help; after the fix it can be called
// again.
func (p *Pipeline) Run(ctx context.Context) error {
	if !p.running.CompareAndSwap(false, true) {
		return ErrRunning
	}
	defer p.running.Store(false)
	return p.flow.Run(ctx, p.options)
}

// Handler serves the page (/), /livez, /readyz, /status and /metrics, without authentication. It answers 503 unless Run
// is active. Use [http.StripPrefix] to mount it below a path.
func (p *Pipeline) Handler() http.Handler { return &p.handler }

// reading returns the workflows for a call that changes nothing.
func (p *Pipeline) reading(ctx context.Context) (workflow.Pipeline, error) {
	return p.flow.Resolve(ctx)
}

// writing returns the workflows for a call that deletes or abandons rows.
func (p *Pipeline) writing(ctx context.Context) (workflow.Pipeline, error) {
	flow, err := p.flow.Resolve(ctx)
	if err != nil {
		return flow, err
	}
	return flow, flow.CheckSetup(ctx)
}
