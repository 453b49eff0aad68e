package workflow

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// ResetPlan is what Reset is about to destroy, apart from the slot's state.
type ResetPlan struct {
	Slot, Publication bool          // they exist
	Pending           *slot.Pending // of the slot; nil if it cannot be read
	Stream            bool          // it exists
	Messages          int           // of this slot
	TakenOver         int           // of those, the messages that other PostgreSQL clusters have sent
	// Shared means that others use the stream, so only this slot's messages are deleted. Otherwise the stream is
	// recreated with its settings, which also deletes its consumers, and makes it forget the messages' ids at once.
	Shared          bool
	DuplicateWindow time.Duration // for which a shared stream remembers an id

	origin   outbox.Origin // of this slot and cluster
	subjects string        // relay's part of a stream that has other subjects too, if known; otherwise empty
}

// deletes reports whether the message is one of Messages. A slot of the same name that publishes from another cluster
// to other subjects is another service's.
func (plan ResetPlan) deletes(m stream.Message) bool {
	ownSubject := plan.subjects == "" || stream.Covered([]string{plan.subjects}, m.Subject)
	return m.From(plan.origin) || m.Of(plan.origin.Slot) && ownSubject
}

func refuseReset(fix, format string, args ...any) error {
	return &finding.Error{Err: fmt.Errorf("nothing was reset: "+format, args...), Fix: fix}
}

const checkEnvironment = "check that the NATS URL and the database URL belong to the same environment"

// otherClusterError reports a message that a slot of this name has sent from another PostgreSQL cluster.
type otherClusterError struct {
	stream   string
	origin   outbox.Origin // of the message
	systemID string        // of this cluster
}

func (e *otherClusterError) Error() string {
	return fmt.Sprintf("stream %s has messages of slot %q from another PostgreSQL cluster, whose system identifier is %s (this one has %s)",
		e.stream, e.origin.Slot, e.origin.System, e.systemID)
}

// planReset returns what a reset would destroy in PostgreSQL and in NATS, and changes nothing. It refuses what would
// harm another slot, or make the reset or the following set-up fail halfway.
func (p Pipeline) planReset(ctx context.Context, takeOver bool) (plan ResetPlan, err error) {
	if err := p.CheckSetup(ctx); err != nil && !p.ChangeSetup {
		return plan, err
	}
	if err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error { return p.planSlotReset(ctx, conn, &plan) }); err != nil {
		return plan, err
	}
	err = p.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error { return p.planStreamReset(ctx, nc, &plan, takeOver) })
	return plan, err
}

// hintTimeout bounds the plan of a reset that is only suggested. A stream that takes longer to read is no developer's.
const hintTimeout = 5 * time.Second

// resetRefusal returns nil if relay setup --reset would be carried out.
func (p Pipeline) resetRefusal(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, hintTimeout)
	defer cancel()
	_, err := p.planReset(ctx, false)
	return err
}

// planSlotReset fills in PostgreSQL's part of the plan, or returns the reason to refuse the reset.
func (p Pipeline) planSlotReset(ctx context.Context, conn *pgx.Conn, plan *ResetPlan) error {
	catalog, err := slot.Inspect(ctx, conn, p.Slot)
	if err != nil {
		return err
	}
	if err := p.judgeAfterReset(catalog).Err(); err != nil {
		return err
	}
	others, err := p.otherSlots(ctx, conn, catalog)
	if err != nil {
		return err
	}
	access, err := state.CheckAccess(ctx, conn)
	if err != nil {
		return err
	}
	plan.Slot = catalog.Slot != nil
	plan.Publication = catalog.Publication != nil
	plan.origin = outbox.Origin{Slot: p.Slot.Slot, System: catalog.SystemID}
	if err := p.judgeSlotReset(catalog, others, access); err != nil {
		return err
	}
	if err := p.checkMissingTables(ctx, conn, catalog); err != nil {
		return err
	}
	if plan.Slot {
		if pending, err := catalog.Pending(ctx, conn, p.Slot); err == nil { // a slot that cannot be read is a reason to reset
			plan.Pending = &pending
		}
	}
	return nil
}

// judgeSlotReset returns the first reason why slot, publication and state cannot be dropped, or the slot cannot be
// created again; nil if there is none. others are the other slots that use the publication.
func (p Pipeline) judgeSlotReset(catalog slot.State, others []string, access state.Access) error {
	const failoverVersion = 170000 // the first with failover slots
	hasSlot := catalog.Slot != nil
	switch {
	case hasSlot && catalog.Slot.Database != catalog.Database:
		return refuseReset("choose another name with --slot", "slot %q does not belong to this database", p.Slot.Slot)
	case hasSlot && catalog.Slot.Active:
		return refuseReset("stop all relays of the slot first", "slot %q is in use by %s", p.Slot.Slot, catalog.Slot.HeldBy())
	case others != nil:
		return refuseReset("drop those slots first", "publication %q also serves %s", p.Slot.Publication, strings.Join(others, ", "))
	case catalog.Publication != nil && !catalog.Publication.MayComment:
		return refuseReset("connect as its owner", "publication %q belongs to another role", p.Slot.Publication)
	case access.Exists && !access.Write:
		return refuseReset(access.Fix(), "role %s lacks the privileges to erase the slot's state in relay_state", access.Role)
	case catalog.SystemID == "":
		return refuseReset("relay doctor", "the system identifier cannot be read, so nothing shows which messages are this cluster's")
	case !hasSlot && catalog.Slots >= catalog.MaxSlots:
		return refuseReset("relay slot list", "all %d replication slots are taken", catalog.MaxSlots)
	case p.Failover && catalog.ServerVersion < failoverVersion:
		return refuseReset("add --failover=false --change-setup, or upgrade the server", "%w", slot.ErrFailoverVersion)
	}
	return nil
}

// checkMissingTables refuses if Setup could not create and publish the tables that do not exist.
func (p Pipeline) checkMissingTables(ctx context.Context, conn *pgx.Conn, catalog slot.State) error {
	for cfg, one := range catalog.Each(p.Slot) {
		if one.Table != nil {
			continue
		}
		var may bool
		err := conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1::name AND has_schema_privilege(oid, 'CREATE'))
			AND has_database_privilege(current_database(), 'CREATE')`, pgx.QueryExecModeExec, cfg.Table.Schema).Scan(&may)
		if err != nil {
			return err
		}
		if !may {
			return refuseReset("run your migrations first", "table %s does not exist, and role %s cannot create and publish it", cfg.Table, catalog.Role)
		}
	}
	return nil
}

// judgeAfterReset judges the catalog as if slot and publication were gone, and so returns what would keep Setup from
// creating them again.
func (p Pipeline) judgeAfterReset(catalog slot.State) finding.List {
	if server := catalog.JudgeServer(); server.Err() != nil {
		return server
	}
	catalog.Slot = nil
	catalog.Publication = nil
	found := slices.Concat(catalog.JudgeRole(), catalog.JudgeOutbox(p.Slot), catalog.JudgeRights(p.Slot))
	createdBySetup := func(f finding.Finding) bool {
		return f.Code == finding.SlotMissing || f.Code == finding.PublicationMissing || f.Code == finding.TableMissing
	}
	found = slices.DeleteFunc(found, createdBySetup)
	for i, f := range found {
		// This is usually a warning, but a reset would drop a publication that the role cannot create again.
		if f.Code == finding.RoleCannotPublish {
			found[i].Level = finding.Fail
			found[i].Fix = "connect as such a role"
		}
	}
	return found
}

// planStreamReset fills in the stream's part of the plan, or returns the reason to refuse the reset. It reads all
// messages, since a single one that must stay makes the stream a shared one. With takeOver, the messages that a slot of
// this name has sent from another PostgreSQL cluster are deleted, too; without it, they are a reason to refuse.
func (p Pipeline) planStreamReset(ctx context.Context, nc *nats.Conn, plan *ResetPlan, takeOver bool) error {
	// If the template begins with a column, setup cannot create the stream, and any of its subjects may be another's.
	own, err := stream.Pattern(p.Subject.String())
	knowsSubjects := err == nil
	s, err := p.inspectStream(ctx, nc)
	if errors.Is(err, stream.ErrStreamMissing) && knowsSubjects {
		return nil
	}
	if err != nil {
		return err
	}
	plan.Stream = true
	plan.Shared = !knowsSubjects || s.Shared(p.Subject.String())
	plan.DuplicateWindow = s.DuplicateWindow
	if plan.Shared {
		plan.subjects = own
	}
	if err := p.countMessages(ctx, nc, s, plan, takeOver); err != nil {
		return err
	}
	if deletesSingly := plan.Shared && plan.Messages > 0; deletesSingly && s.DenyDelete {
		return refuseReset("", "stream %s is shared, and does not allow deleting messages (deny_delete)", s.Name)
	}
	if err := p.judgeStream(s).Err(); err != nil { // the new stream has the same settings
		return err
	}
	return p.checkResetPermissions(ctx, nc, *plan)
}

// countMessages scans the stream, and counts each message in the plan. Without takeOver, it refuses the reset at the
// first message that a slot of this name has sent from another PostgreSQL cluster.
func (p Pipeline) countMessages(ctx context.Context, nc *nats.Conn, s stream.State, plan *ResetPlan, takeOver bool) error {
	var foreign error
	err := p.scan(ctx, nc, s, func(m stream.Message) (goOn bool) {
		otherCluster := m.Of(p.Slot.Slot) && !m.From(plan.origin)
		if otherCluster && !takeOver {
			foreign = &otherClusterError{p.Stream, m.Origin, plan.origin.System}
		} else {
			plan.count(m, otherCluster)
		}
		return foreign == nil
	})
	if foreign != nil {
		return refuseReset(checkEnvironment+
			"\nonly if that cluster is gone for good, as a replaced development container is, add --take-over", "%w", foreign)
	}
	return err
}

// count adds a message to those that the reset deletes. A message that must stay makes the stream a shared one instead.
func (plan *ResetPlan) count(m stream.Message, otherCluster bool) {
	if !plan.deletes(m) {
		plan.Shared = true
		return
	}
	plan.Messages++
	if otherCluster {
		plan.TakenOver++
	}
}

// checkResetPermissions refuses if the NATS user may not make the requests that the plan needs. It passes if the server
// does not tell the user's permissions.
func (p Pipeline) checkResetPermissions(ctx context.Context, nc *nats.Conn, plan ResetPlan) error {
	subjects := stream.RecreateSubjects(p.NATS.JSDomain, p.Stream)
	if plan.Shared {
		if plan.Messages == 0 {
			return nil
		}
		subjects = []string{stream.DeleteMessageSubject(p.NATS.JSDomain, p.Stream)}
	}
	user, err := stream.AskUser(ctx, nc)
	if err != nil {
		p.Log.Debug("the NATS user's permissions could not be checked", "err", err)
		return nil
	}
	return user.Judge(subjects, p.NATS.Answers()).Err()
}

func (p Pipeline) inspectStream(ctx context.Context, nc *nats.Conn) (stream.State, error) {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	return stream.Inspect(ctx, nc, p.NATS.JSDomain, p.Stream)
}

// scan visits all messages of the stream.
func (p Pipeline) scan(ctx context.Context, nc *nats.Conn, s stream.State, visit func(stream.Message) (more bool)) error {
	if s.Messages == 0 {
		return nil
	}
	return (&stream.Reader{Conn: nc, Domain: p.NATS.JSDomain, Stream: s, Subjects: ">"}).Scan(ctx, s.FirstSeq, s.LastSeq, visit)
}
