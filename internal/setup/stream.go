package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// StreamSettings are those settings of a stream that decide how safe its messages are. A consumer's framework that
// declares the stream resets them without a word. A limit of 0 is none.
type StreamSettings struct {
	Name              string        `json:"name"`
	Replicas          int           `json:"replicas"`
	MaxAge            time.Duration `json:"max_age"`
	MaxBytes          int64         `json:"max_bytes"`
	MaxMsgs           int64         `json:"max_msgs"`
	MaxMsgsPerSubject int64         `json:"max_msgs_per_subject"`
	MaxMsgSize        int64         `json:"max_msg_size"`
	Discard           string        `json:"discard"`
	DuplicateWindow   time.Duration `json:"duplicate_window"`
}

// SettingsOf returns the stream's present settings.
func SettingsOf(s stream.State) StreamSettings {
	return StreamSettings{
		Name: s.Name, Replicas: s.Replicas, Discard: s.Discard, DuplicateWindow: s.DuplicateWindow, MaxAge: max(s.MaxAge, 0),
		MaxBytes: max(s.MaxBytes, 0), MaxMsgs: max(s.MaxMsgs, 0), MaxMsgsPerSubject: max(s.MaxMsgsPerSubject, 0), MaxMsgSize: max(s.MaxMsgSize, 0),
	}
}

// Since returns how the stream's present settings s differ from the accepted ones. It returns nil if those are zero, or
// of a stream with another name.
func (s StreamSettings) Since(accepted StreamSettings) (all Changes) {
	if accepted.Name != s.Name {
		return nil
	}
	for _, c := range []Change{
		{"replicas", strconv.Itoa(accepted.Replicas), strconv.Itoa(s.Replicas)},
		{"max_age", limit(accepted.MaxAge), limit(s.MaxAge)},
		{"max_bytes", limit(accepted.MaxBytes), limit(s.MaxBytes)},
		{"max_msgs", limit(accepted.MaxMsgs), limit(s.MaxMsgs)},
		{"max_msgs_per_subject", limit(accepted.MaxMsgsPerSubject), limit(s.MaxMsgsPerSubject)},
		{"max_msg_size", limit(accepted.MaxMsgSize), limit(s.MaxMsgSize)},
		{"discard", accepted.Discard, s.Discard},
		{"duplicate_window", limit(accepted.DuplicateWindow), limit(s.DuplicateWindow)},
	} {
		if c.From != c.To {
			all = append(all, c)
		}
	}
	return all
}

// limit does not round, so that two values never look alike.
func limit[T ~int64](value T) string {
	if value == 0 {
		return "unlimited"
	}
	return fmt.Sprint(value)
}

// FromTo lists the changes with their old and new values.
func (cs Changes) FromTo() string {
	texts := make([]string, len(cs))
	for i, c := range cs {
		texts[i] = c.Setting + " from " + c.From + " to " + c.To
	}
	return strings.Join(texts, ", ")
}

// Findings reports the changes since the accepted settings. They are a warning: other checks judge the values
// themselves.
func (s StreamSettings) Findings(accepted StreamSettings) (l finding.List) {
	if changes := s.Since(accepted); changes != nil {
		l.Add(finding.Warn, "stream", finding.StreamChanged, "relay stream accept  # if that is intended; otherwise restore them with nats stream edit",
			"the settings of stream %s have changed: %s", s.Name, changes.FromTo())
	}
	return l
}

// Advise makes the commands of [StreamSettings.Restore] the fix of err, if err says that the stream is missing.
func (s StreamSettings) Advise(name, subjectTemplate string, err error) error {
	fix := s.Restore(name, subjectTemplate)
	if fix == "" || !errors.Is(err, stream.ErrStreamMissing) {
		return err
	}
	return &finding.Error{Code: finding.StreamMissing, Err: err, Fix: fix}
}

// Restore returns the steps that create a missing stream, with these settings if they are that stream's. It returns ""
// if they are not, and a plain relay setup will do.
func (s StreamSettings) Restore(name, subjectTemplate string) string {
	known := s.Name == name
	if !known {
		s = StreamSettings{}
	}
	// A template that begins with a column does not tell the stream's subjects, and they are not stored.
	if _, err := stream.Pattern(cmp.Or(subjectTemplate, outbox.DefaultTemplate)); err != nil {
		create := s.commands("relay stream create --stream " + quote.Shell(name) + ` --subject "${SUBJECT_PREFIX:?}.{topic}"`)
		return "set SUBJECT_PREFIX to what the rows' subjects begin with, such as orders for orders.created\n" +
			"if the stream needs further subjects, stop the relays until you have created it and added those\n" +
			human.Commented(create, human.LostStream)
	}
	if !known {
		return ""
	}
	return human.Commented(s.commands("relay setup"), human.LostStream)
}

// commands adds these settings to a command that creates a stream. The nats CLI sets those for which relay has no flag.
func (s StreamSettings) commands(create string) string {
	flag := func(needed bool, name string, value any) string {
		if !needed {
			return ""
		}
		return fmt.Sprint(" --", name, " ", value)
	}
	defaultDuplicateWindow := min(stream.DefaultDuplicateWindow, cmp.Or(s.MaxAge, stream.DefaultDuplicateWindow))
	fix := create + flag(s.Replicas > 1, "replicas", s.Replicas) +
		flag(s.MaxAge > 0, "max-age", s.MaxAge) +
		flag(s.MaxBytes > 0, "max-bytes", s.MaxBytes) +
		flag(s.DuplicateWindow > 0 && s.DuplicateWindow != defaultDuplicateWindow, "duplicate-window", s.DuplicateWindow)
	others := flag(s.MaxMsgs > 0, "max-msgs", s.MaxMsgs) +
		flag(s.MaxMsgsPerSubject > 0, "max-msgs-per-subject", s.MaxMsgsPerSubject) +
		flag(s.MaxMsgSize > 0, "max-msg-size", s.MaxMsgSize) +
		flag(s.Discard == "old", "discard", s.Discard)
	if others != "" {
		fix += "\nnats stream edit " + quote.Shell(s.Name) + others
	}
	return fix
}

func streamSection() state.Section[StreamSettings] {
	return state.Section[StreamSettings]{Name: "stream", Version: 1}
}

// Accepted returns the accepted settings of a slot's stream, which are zero if the role can read none.
func Accepted(ctx context.Context, conn *pgx.Conn, slot string) (StreamSettings, error) {
	r, err := streamSection().Load(ctx, conn, slot)
	if errors.Is(err, state.ErrUnavailable) {
		return StreamSettings{}, nil
	}
	return r.Value, err
}

// Accept stores the settings as the accepted ones, and returns the former. The error can be state.ErrUnavailable.
func Accept(ctx context.Context, conn *pgx.Conn, slot string, s StreamSettings) (former StreamSettings, err error) {
	err = streamSection().Update(ctx, conn, slot, func(r *state.Record[StreamSettings]) error {
		former = r.Value
		r.Value = s
		return nil
	})
	return former, err
}
