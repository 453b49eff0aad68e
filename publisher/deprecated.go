package publisher

import (
	"context"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/stream"
)

// APIError is the former name of [stream.APIError].
//
// Deprecated: Use stream.APIError.
type APIError = stream.APIError

// Account is the former name of [stream.Account].
//
// Deprecated: Use stream.Account.
type Account = stream.Account

// ConfigError is the former name of [stream.ConfigError].
//
// Deprecated: Use stream.ConfigError.
type ConfigError = stream.ConfigError

// ConnConfig is the former name of [stream.ConnConfig].
//
// Deprecated: Use stream.ConnConfig.
type ConnConfig = stream.ConnConfig

// FollowConfig is the former name of [stream.FollowConfig].
//
// Deprecated: Use stream.FollowConfig.
type FollowConfig = stream.FollowConfig

// Message is the former name of [stream.Message].
//
// Deprecated: Use stream.Message.
type Message = stream.Message

// User is the former name of [stream.User].
//
// Deprecated: Use stream.User.
type User = stream.User

// Stream is the former name of [stream.State].
//
// Deprecated: Use stream.State.
type Stream = stream.State

// StreamOptions is the former name of [stream.Options].
//
// Deprecated: Use stream.Options.
type StreamOptions = stream.Options

// These constants moved to package stream.
//
// Deprecated: Use the constants there.
const (
	BatchAPILevel          = stream.BatchAPILevel
	DefaultDuplicateWindow = stream.DefaultDuplicateWindow
	DefaultURL             = stream.DefaultURL
)

// These errors moved to package stream.
//
// Deprecated: Use the errors there.
var (
	ErrNoJetStream       = stream.ErrNoJetStream
	ErrNoPermission      = stream.ErrNoPermission
	ErrStreamMissing     = stream.ErrStreamMissing
	ErrStreamUnavailable = stream.ErrStreamUnavailable
	ErrSubjectPrefix     = stream.ErrSubjectPrefix
)

// Check is the former name of [finding.Finding].
//
// Deprecated: Use finding.Finding.
type Check = finding.Finding

// Reason is the former name of [finding.Code].
//
// Deprecated: Use finding.Code.
type Reason = finding.Code

// UnfitError is the former name of [finding.UnfitError].
//
// Deprecated: Use finding.UnfitError.
type UnfitError = finding.UnfitError

// The names of the levels.
//
// Deprecated: Use finding.Level.
const (
	LevelOK      = "ok"
	LevelWarn    = "warn"
	LevelFail    = "fail"
	LevelUnknown = "unknown"
)

// The codes of findings about NATS, untyped as they were.
//
// Deprecated: Use the constants of package finding.
const (
	CodeUnreachable       = "nats_unreachable"
	CodeServerVersion     = "nats_version"
	CodeJetStreamOff      = "jetstream_off"
	CodeAccountStorage    = "account_storage"
	CodePermission        = "nats_permission"
	CodeCredentialsExpire = "nats_credentials_expire"
	CodeStreamMissing     = "stream_missing"
	CodeStreamNoLeader    = "stream_no_leader"
	CodeStreamUnknown     = "stream_unknown"
	CodeReplicas          = "stream_replicas"
	CodeFull              = "stream_full"
	CodeSubjectLimit      = "stream_subject_limit"
	CodeMaxAge            = "stream_max_age"
	CodeForeign           = "stream_foreign_messages"
	CodePayload           = "payload_too_large"
	CodeRetention         = "retention_too_short"
)

// The reasons why an epoch ends. An [EpochError] for a duplicate has an empty Code.
//
// Deprecated: Use the constants of package finding.
const (
	ReasonRefused      = finding.Refused
	ReasonNoResponders = finding.NoResponders
	ReasonDuplicate    = finding.Code("duplicate")
	ReasonSequence     = finding.Sequence
	ReasonOtherStream  = finding.OtherStream
	ReasonAnswer       = finding.Answer
	ReasonTimeout      = finding.Timeout
	ReasonConnection   = finding.Connection
	ReasonPermission   = finding.Permission
	ReasonGap          = finding.Gap
)

// Reasons returns all reasons why an epoch ends.
//
// Deprecated: Use [Pauses].
func Reasons() []Reason { return append(Pauses(), ReasonDuplicate) }

// Advice calls [finding.Fix].
//
// Deprecated: Use finding.Fix.
func Advice(err error) string {
	return finding.Fix(err)
}

// RedactURL calls [stream.RedactURL].
//
// Deprecated: Use stream.RedactURL.
func RedactURL(s string) string {
	return stream.RedactURL(s)
}

// Dial calls [stream.Dial].
//
// Deprecated: Use stream.Dial.
func Dial(ctx context.Context, cfg ConnConfig, extra ...nats.Option) (*nats.Conn, error) {
	return stream.Dial(ctx, cfg, extra...)
}

// Follow calls [stream.Follow].
//
// Deprecated: Use stream.Follow.
func Follow(ctx context.Context, conn ConnConfig, cfg FollowConfig, visit func(Message) error) error {
	return stream.Follow(ctx, conn, cfg, visit)
}

// CreateStream calls [stream.Create].
//
// Deprecated: Use stream.Create.
func CreateStream(ctx context.Context, nc *nats.Conn, domain string, opts StreamOptions) (created bool, s Stream, diff []string, err error) {
	return stream.Create(ctx, nc, domain, opts)
}

// InspectStream calls [stream.Inspect].
//
// Deprecated: Use stream.Inspect.
func InspectStream(ctx context.Context, nc *nats.Conn, domain, name string) (Stream, error) {
	return stream.Inspect(ctx, nc, domain, name)
}

// InspectStreamAndLast connects, and returns the stream with its last message.
//
// Deprecated: Use stream.Dial and stream.InspectNewest.
func InspectStreamAndLast(ctx context.Context, conn ConnConfig, name string) (Stream, *Message, error) {
	nc, err := stream.Dial(ctx, conn)
	if err != nil {
		return Stream{}, nil, err
	}
	defer nc.Close()
	return stream.InspectNewest(ctx, nc, conn.JSDomain, name)
}

// Waiting calls [Publisher.Pending].
//
// Deprecated: Use Pending.
func (p *Publisher) Waiting() (events, bytes int) { return p.Pending() }
