package checkup

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/stream"
)

// headerRoom is more bytes than the headers of an event take.
const headerRoom = 512

// Findings judges the answers of NATS for doctor, in the order in which a person would mend things. It is pure.
func (e NATS) Findings() finding.List {
	j := natsJudge{NATS: e}
	if e.ConnectErr != nil {
		return finding.List{finding.Of("connection", e.ConnectErr)}
	}
	j.server()
	j.permissions()
	if e.Stream == nil {
		j.noStream()
		return j.List
	}
	j.OK("stream", "%s, %d messages, %s", e.Stream.Name, e.Stream.Messages, human.Size(int64(min(e.Stream.Bytes, 1<<62))))
	j.List = append(j.List, e.Stream.Findings(e.Template)...)
	j.List = append(j.List, e.Stream.JudgeFence(e.Fence, e.Template)...)
	j.replicas()
	j.limits()
	j.writers()
	return e.Guessed.markUnchecked(j.List)
}

// natsJudge collects the findings of one examination. Each method judges one topic from the embedded answers, and
// appends to the embedded list.
type natsJudge struct {
	NATS
	finding.List
}

// server judges the connection, the server's version, and whether the account has JetStream.
func (j *natsJudge) server() {
	j.OK("connection", "%s", j.Servers)
	j.List = append(j.List, encryption(j.TLS, j.Address,
		"use a tls:// URL, and --nats-tls-ca if you have a certificate authority of your own"))
	j.version()
	switch a := j.Account; {
	case errors.Is(j.AccountErr, stream.ErrNoJetStream):
		j.Add(finding.Fail, "jetstream", finding.JetStreamOff, finding.Fix(j.AccountErr),
			"%s has no JetStream for this account and domain", j.Servers)
	case a == nil && j.Stream != nil: // the stream has answered, so JetStream is on
		j.OK("jetstream", "on; the account's limits are not known: %v", j.AccountErr)
	case a == nil:
		j.Unknown("jetstream", "not checked: %v", j.AccountErr)
	default:
		j.OK("jetstream", "on, API level %d", a.API.Level)
		j.account(a)
	}
}

// permissions judges whether the user may use relay's subjects, as far as those are known.
func (j *natsJudge) permissions() {
	if j.User == nil {
		j.Unknown("permissions", "not checked: %v; a right to publish cannot be tried without publishing", j.UserErr)
		return
	}
	template := j.Template
	if j.Guessed.Subject {
		template = "" // which has no subjects
	}
	subjects := stream.Publishes(j.Domain, j.StreamName, template)
	if j.Guessed.Stream {
		subjects = nil
	}
	found := j.User.Judge(subjects, j.Inboxes)
	partly := (j.Guessed.Stream || j.Guessed.Subject) && j.User.Permissions != nil
	if partly {
		found = found.From(finding.Warn)
		found.Unknown("permissions", "not checked in full: only PostgreSQL has relay's subjects, unless you give --stream and --subject")
	}
	j.List = append(j.List, found...)
}

// account judges how much the account has used of the storage that the stream needs.
func (j *natsJudge) account(a *stream.Account) {
	if notOwnStream(j.StreamErr) { // the tier of this service's stream is not known
		return
	}
	var s stream.State // without a stream, this stands for what relay setup would create: one replica in files
	if j.Stream != nil {
		s = *j.Stream
	}
	q, ok := a.Quota(s)
	if !ok {
		j.Add(finding.Fail, "account_storage", finding.AccountStorage,
			"give the stream the replicas of a tier that the account has (nats account info)", "the account has no tier %s", q.Tier)
		return
	}
	if q.MaxBytesRequired && errors.Is(j.StreamErr, stream.ErrStreamMissing) {
		j.Add(finding.Fail, "account_storage", finding.AccountStorage, "add --max-bytes to relay setup, for example --max-bytes 1GiB",
			"the account requires a size limit for each stream")
	}
	storage := "file storage"
	serverLimit := "max_file_store"
	if s.Storage == "memory" {
		storage = "memory"
		serverLimit = "max_memory_store"
	}
	if q.Tier != "" {
		storage += " in tier " + q.Tier
	}
	j.storageUse(storage, serverLimit, q.Used, q.Limit)
}

// storageUse judges how near the account is to its limit on a kind of storage. serverLimit names the server's
// setting for that kind.
func (j *natsJudge) storageUse(storage, serverLimit string, used, limit int64) {
	const fix = "raise the account's limit, or remove streams and messages"
	text := fmt.Sprintf("%s of %s of %s are used", human.Size(used), human.Size(limit), storage)
	switch {
	case limit <= 0:
		j.OK("account_storage", "the account has no limit, and the server's own limit (%s) is not visible to clients", serverLimit)
	case float64(used) >= stream.Full*float64(limit):
		j.Add(finding.Fail, "account_storage", finding.AccountStorage, fix, "%s: JetStream refuses events", text)
	case float64(used) >= stream.NearlyFull*float64(limit):
		j.Add(finding.Warn, "account_storage", finding.AccountStorage, fix, "%s", text)
	default:
		j.OK("account_storage", "%s", text)
	}
}

// notOwnStream reports whether a stream was left alone because it is, or may be, another service's.
func notOwnStream(err error) bool {
	return errors.Is(err, errOtherDatabasesStream) || errors.Is(err, errStreamGuessed)
}

// noStream reports why there is no stream to judge.
func (j *natsJudge) noStream() {
	switch err := j.StreamErr; {
	case errors.Is(err, stream.ErrNoJetStream): // reported already
	case errors.Is(err, stream.ErrNoPermission) && j.From(finding.Warn).Has("permissions"): // reported already
	case notOwnStream(err):
		j.Unknown("stream", "not checked: %v", err)
	case errors.Is(err, stream.ErrStreamMissing):
		fix := cmp.Or(j.Restore, human.Commented("relay setup", human.LostStream))
		j.Add(finding.Fail, "stream", finding.StreamMissing, fix, "stream %s does not exist", j.StreamName)
	default:
		j.List = append(j.List, finding.Of("stream", err))
	}
}

// defaultSyncInterval is how long a server can keep acked messages unsynced. It does not tell clients its own setting.
const defaultSyncInterval = 2 * time.Minute

// replicas judges whether acked messages survive the crash of a server. A single replica is enough only if relay
// confirms so late that the server has synced by then.
func (j *natsJudge) replicas() {
	if gone := j.Stream.JudgeReplicas(); gone != nil {
		j.List = append(j.List, gone...)
		return
	}
	if n := j.Stream.Replicas; n > 1 {
		j.OK("replicas", "%d%s", n, behindText(len(j.Stream.Behind)))
		return
	}
	if j.ConfirmDelay > defaultSyncInterval {
		j.OK("replicas", "1; relay runs with --confirm-delay, so after a power loss it resends the events of the last %s", human.Span(j.ConfirmDelay))
		return
	}
	fix := "nats stream edit " + quote.Shell(j.Stream.Name) + " --replicas 3"
	switch {
	case j.Stream.Leader == "": // the server is not part of a cluster
		fix = "run three servers as a cluster, or let relay run with --confirm-delay 130s"
	case onOldServers(j.Stream) && canFill(j.Stream): // the new replicas could drift apart
		fix = "first " + upgradeCluster + "\n" + fix
	}
	j.Add(finding.Warn, "replicas", finding.StreamReplicas, fix,
		"one server holds the only copy, and syncs it to disk every 2 minutes unless it has "+
			"sync_interval: always. Events lost in a crash of the machine are sent again only with relay run --confirm-delay")
}

// limits judges the limits at which the stream refuses or deletes messages. The stream's own checks return only faults,
// so a topic without one gets a line that says it is fine.
func (j *natsJudge) limits() {
	s := j.Stream
	j.List = append(j.List, s.JudgeLimits()...)
	j.List = append(j.List, s.JudgeExpiry()...)
	switch {
	case j.Has("limits"):
	case s.Limited():
		j.OK("limits", "far from reached")
	default:
		j.OK("limits", "none on messages and bytes")
	}
	switch {
	case s.MaxAge <= 0:
		j.OK("max_age", "messages are kept for ever")
	case j.Has("max_age"):
	default:
		j.OK("max_age", "messages are kept for %s", human.Span(s.MaxAge))
	}
}

// writers judges who wrote the stream's last messages, and warns if some are not of this slot: under a fence, other
// publishers delay relay.
func (j *natsJudge) writers() {
	switch t := j.Tail; {
	case !j.Fence.Guards():
		j.OK("writers", "without a fence other publishers do not delay relay")
	case j.TailErr != nil:
		j.Unknown("writers", "not checked: %v", j.TailErr)
	case t == nil: // examineNATS reads the messages only with the system identifier
		j.Unknown("writers", "not checked: PostgreSQL's system identifier is not known")
	case t.Foreign > 0:
		j.foreignWriters(t)
	case t.Read == 0 && j.Stream.Messages > 0:
		j.OK("writers", "the last messages are all on other subjects")
	case t.Read == 0:
		j.OK("writers", "the stream is empty")
	default:
		j.OK("writers", "the last messages (%d) are all of this slot", t.Read)
	}
}

// foreignWriters warns of the foreign messages in the tail, and names the origin of the newest one.
func (j *natsJudge) foreignWriters(t *Tail) {
	from := "has no origin"
	fix := "find who else publishes to " + strings.Join(j.Stream.Subjects, ", ") + ", or use a stream of this relay's own; " +
		"if an application must publish to relay's subjects: --fence none"
	if t.LastForeignOrigin != "" {
		from = "was written by the relay of slot " + t.LastForeignOrigin
		fix = stream.OwnStream
	}
	j.Add(finding.Warn, "writers", finding.StreamForeign, fix,
		"%d of the last %d messages are not of this slot (sequence %d %s): they cost the relay time, and can cost order",
		t.Foreign, t.Read, t.LastForeignSeq, from)
}

// JudgePayload compares the largest known payload, plus room for headers, with the lower of the server's and the
// stream's limit on a message. of names the measured rows for the text, as in "a sample of 20 rows". There must have
// been a connection, since the server's limit comes from it.
func (e NATS) JudgePayload(largest int64, of string) (l finding.List) {
	limit := e.MaxPayload
	whose := "the server's max_payload"
	fix := "raise max_payload in the server's configuration, or keep large contents elsewhere and send a reference"
	if e.Stream != nil && e.Stream.MaxMsgSize > 0 && e.Stream.MaxMsgSize < limit {
		limit = e.Stream.MaxMsgSize
		whose = "the stream's max_msg_size"
		fix = "nats stream edit " + quote.Shell(e.Stream.Name) + " --max-msg-size=-1"
	}
	text := fmt.Sprintf("the largest of %s has %s; %s is %s", of, human.Size(largest), whose, human.Size(limit))
	switch {
	case largest == 0:
		l.OK("payload", "no payload in %s; %s is %s", of, whose, human.Size(limit))
	case largest+headerRoom > limit:
		l.Add(finding.Fail, "payload", finding.PayloadTooLarge, fix, "%s: such an event halts the relay", text)
	case float64(largest+headerRoom) >= stream.NearlyFull*float64(limit):
		l.Add(finding.Warn, "payload", finding.PayloadTooLarge, fix, "%s", text)
	default:
		l.OK("payload", "%s", text)
	}
	return l
}

// MessageBytes returns the largest size of a message, 0 if it is not known.
func (e NATS) MessageBytes() int64 {
	if e.Stream != nil && e.Stream.MaxMsgSize > 0 {
		return min(e.Stream.MaxMsgSize, e.MaxPayload)
	}
	return e.MaxPayload
}

// JudgeRetention compares the retention of the outbox with the stream's duplicate window. The list is empty if one of
// the two is not known.
func (e NATS) JudgeRetention(retention time.Duration) (l finding.List) {
	if e.Stream == nil || retention == 0 {
		return nil
	}
	const about = "outbox_retention"
	if duplicateWindow := e.Stream.DuplicateWindow; retention < duplicateWindow {
		l.Add(finding.Fail, about, finding.RetentionShort, "keep rows for at least "+human.Span(duplicateWindow),
			"rows stay for %s, less than the stream's duplicate window of %s", human.Span(retention), human.Span(duplicateWindow))
	} else {
		l.OK(about, "%s, longer than the stream's duplicate window of %s", human.Span(retention), human.Span(duplicateWindow))
	}
	return l
}
