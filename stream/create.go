package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/quote"
)

// DefaultDuplicateWindow is the default duplicate window of a new stream.
const DefaultDuplicateWindow = 2 * time.Minute

// OwnStream is the fix where several relays, or others, write into one stream.
const OwnStream = "give each relay a stream and subjects of its own (--stream, --subject)"

// ErrSubjectPrefix is the error of a subject template that begins with a column. Its subjects could be any, so it
// needs a stream that exists already.
var ErrSubjectPrefix = errors.New("the subject template begins with a column")

// Options are the options of Create.
type Options struct {
	Name            string
	SubjectTemplate string        // relay's subject template, for example outbox.{topic}
	Replicas        int           // 0: one for a new stream; an existing stream may have any number
	MaxAge          time.Duration // 0: no limit for a new stream; an existing stream may have any
	// DuplicateWindow 0 means DefaultDuplicateWindow, or less if MaxAge or the server limit it. An existing stream may
	// then have any.
	DuplicateWindow time.Duration
	MaxBytes        int64 // 0: no limit for a new stream; an existing stream may have any
}

// Subjects returns what a stream has to listen to for the template. The error wraps ErrSubjectPrefix.
func (o Options) Subjects() ([]string, error) {
	pattern, err := Pattern(o.SubjectTemplate)
	if err != nil {
		return nil, err
	}
	return []string{pattern}, nil
}

// Create creates the stream, unless a stream of that name exists. A new stream is stored in files and has no limits but
// MaxAge and MaxBytes. When full, it refuses new messages rather than dropping old ones. It takes batches if the
// server can. Create does not change an existing stream: diff lists the differences, one line each.
func Create(ctx context.Context, nc *nats.Conn, domain string, opts Options) (created bool, s State, diff []string, err error) {
	s, err = Inspect(ctx, nc, domain, opts.Name)
	if err == nil {
		return false, s, opts.diff(s), nil
	}
	if !errors.Is(err, ErrStreamMissing) {
		return false, State{}, nil, err
	}
	subjects, err := opts.Subjects()
	if err != nil { // its advice, another template, would move the events away from their consumers
		return false, State{}, nil, fmt.Errorf("stream %q: %w, and its subjects are not known, because %w (%q)",
			opts.Name, ErrStreamMissing, ErrSubjectPrefix, opts.SubjectTemplate)
	}
	account, err := AskAccount(ctx, nc, domain)
	if err != nil {
		return false, State{}, nil, err
	}
	config := streamConfig{
		Name: opts.Name, Subjects: subjects, Description: "events of a transactional outbox, written by relay alone",
		Storage: "file", Retention: "limits", Discard: "new",
		Replicas: max(opts.Replicas, 1), MaxAge: opts.MaxAge, DuplicateWindow: opts.DuplicateWindow,
		MaxMsgs: -1, MaxBytes: cmp.Or(opts.MaxBytes, -1), MaxMsgsPerSubject: -1, MaxMsgSize: -1, MaxConsumers: -1,
		AllowDirect: true, AllowBatched: account.API.Level >= BatchAPILevel, AllowAtomic: account.API.Level >= atomicAPILevel,
	}
	var info streamInfo
	if err := apiRequest(ctx, nc, domain, "STREAM.CREATE."+opts.Name, config, &info); err != nil {
		return false, State{}, nil, config.refused(err)
	}
	return true, info.stream(), nil, nil
}

// refused explains why the stream could not be created.
func (c streamConfig) refused(err error) error {
	err = fmt.Errorf("create stream %q: %w", c.Name, err)
	refusal, is := errors.AsType[*APIError](err)
	if !is {
		return explain(err)
	}
	e := &finding.Error{Code: finding.AccountStorage, Err: err}
	switch refusal.ErrCode {
	case codeOverlap:
		e.Code = finding.StreamSubjects
		e.Text = fmt.Sprintf("cannot create stream %q: another stream listens to %s already", c.Name, strings.Join(c.Subjects, ", "))
		e.Fix = "nats stream ls --subject " + quote.Shell(c.Subjects[0]) + "  # names it\ngive each stream subjects of its own: --subject"
	case codeMaxBytesRequired:
		e.Fix = "give relay setup or relay stream create a size, for example --max-bytes 1GiB"
	case codeNoStorage, codeMaxBytesTooLarge:
		e.Fix = "choose a smaller --max-bytes, or raise the storage limit of the account or the server (max_file_store)"
	case codeNoPeers: // a cluster has this one code for all reasons, and names them in the text
		e.Code = finding.StreamUnknown
		e.Fix = "check that as many NATS servers run as --replicas asks for\n" +
			"if their storage is insufficient, choose a smaller --max-bytes, or raise their max_file_store"
	case codeNoTier:
		e.Fix = fmt.Sprintf("the account has no tier R%d: give relay setup or relay stream create the --replicas of one that it has (nats account info)", c.Replicas)
	default:
		return explain(err)
	}
	return e
}

// diff lists how an existing stream differs from the one that Create would make, one line for each setting. Replicas,
// limits and the duplicate window are compared only if the options set them.
func (o Options) diff(s State) []string {
	var diff []string
	differs := func(differs bool, key string, have, want any) {
		if differs {
			diff = append(diff, fmt.Sprintf("%s: is %v, want %v", key, have, want))
		}
	}
	pattern, err := Pattern(o.SubjectTemplate)
	differs(err == nil && !Covered(s.Subjects, pattern), "subjects", strings.Join(s.Subjects, ", "), pattern)
	differs(s.Storage != "file", "storage", s.Storage, "file")
	differs(s.Retention != "limits", "retention", s.Retention, "limits")
	differs(s.Discard != "new" && s.Limited(), "discard", s.Discard, "new")
	differs(o.Replicas > 0 && s.Replicas != o.Replicas, "replicas", s.Replicas, o.Replicas)
	differs(o.MaxAge > 0 && s.MaxAge != o.MaxAge, "max age", limit(s.MaxAge), o.MaxAge)
	differs(o.MaxBytes > 0 && s.MaxBytes != o.MaxBytes, "max bytes", s.MaxBytes, o.MaxBytes)
	differs(o.DuplicateWindow > 0 && s.DuplicateWindow != o.DuplicateWindow, "duplicate window", s.DuplicateWindow, o.DuplicateWindow)
	for _, flag := range []struct {
		set bool
		key string
	}{
		{s.NoAck, "no ack"},
		{s.Sealed, "sealed"},
		{s.Mirror, "mirror"},
		{s.Sources, "sources"},
		{s.SubjectTransform, "subject transform"},
		{s.PersistMode == "async", "asynchronous persistence"},
		{s.AllowMsgCounter, "message counter"},
		{s.AllowMsgTTL, "message TTL"},
	} {
		differs(flag.set, flag.key, "on", "off")
	}
	return diff
}

// JetStream's err_codes for a stream that it does not create.
const (
	codeNoPeers          = 10005 // too few servers of a cluster can take the stream
	codeNoStorage        = 10047
	codeOverlap          = 10065 // another stream has the subjects
	codeMaxBytesRequired = 10113
	codeNoTier           = 10120
	codeMaxBytesTooLarge = 10122
)

// Limited reports whether the stream has a limit on messages or bytes.
func (s State) Limited() bool { return s.MaxMsgs > 0 || s.MaxBytes > 0 || s.MaxMsgsPerSubject > 0 }

func limit(d time.Duration) string {
	if d <= 0 {
		return "none"
	}
	return d.String()
}
