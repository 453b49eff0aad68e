package stream

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
)

// BatchAPILevel is the JetStream API level from which a stream can take fast-ingest batches (NATS 2.14).
const BatchAPILevel = 4

// State has the configuration and the state of a stream, as its leader told them. A limit that is not set is -1 or 0,
// as the server has it.
type State struct {
	Name     string
	Domain   string // the JetStream domain of the server that answered; empty if it has none
	Subjects []string

	Storage         string // file or memory
	Retention       string // limits, interest or workqueue
	Discard         string // old or new
	PersistMode     string // "", default or async
	Replicas        int
	DuplicateWindow time.Duration

	MaxMsgs              int64
	MaxBytes             int64
	MaxAge               time.Duration
	MaxMsgSize           int64 // bytes of headers and payload
	MaxMsgsPerSubject    int64
	DiscardNewPerSubject bool

	NoAck            bool // the server sends no acks
	Sealed           bool
	Mirror           bool
	Sources          bool
	SubjectTransform bool
	Republish        bool
	AllowAtomic      bool
	AllowBatched     bool
	AllowDirect      bool
	AllowMsgTTL      bool
	AllowMsgCounter  bool
	AllowRollup      bool
	DenyDelete       bool
	DenyPurge        bool

	APILevel  int       // of the server that answered; 0: older than 2.11
	Created   time.Time // changes when the stream is recreated, but see CreatedWasReset
	FirstSeq  uint64
	LastSeq   uint64
	Messages  uint64
	Bytes     uint64
	FirstTime time.Time // when the oldest present message was stored; zero if there is none
	LastTime  time.Time // when the last message was stored; zero if there was none
	Leader    string    // name of the leading server; empty without a cluster
	Behind    []Replica `json:"-"`

	// ServerVersion is that of the server that answered, which need not be the connected one. It is empty before 2.11.
	ServerVersion string `json:"-"`

	Leaf *Leaf `json:"-"` // nil unless a large message needs care
}

// Mode returns "batched" if relay writes batches to the stream, else "single".
func (s State) Mode() string {
	if s.AllowBatched {
		return "batched"
	}
	return "single"
}

// Inspect asks the stream's leader for the state. domain is the JetStream domain, empty for the server's own. The error
// is a *finding.Error; it wraps ErrStreamMissing, ErrNoJetStream, ErrNoPermission or ErrStreamUnavailable if the answer
// means that.
func Inspect(ctx context.Context, nc *nats.Conn, domain, name string) (State, error) {
	var info streamInfo
	if err := apiRequest(ctx, nc, domain, "STREAM.INFO."+name, nil, &info); err != nil {
		return State{}, explain(fmt.Errorf("ask for stream %q: %w", name, err))
	}
	s := info.stream()
	s.Leaf = leafTo(nc, &info)
	return s, nil
}

// InspectNewest returns the state of a stream and its newest message, nil if there is none or it cannot be read.
func InspectNewest(ctx context.Context, nc *nats.Conn, domain, name string) (State, *Message, error) {
	s, err := Inspect(ctx, nc, domain, name)
	if err != nil || s.Messages == 0 {
		return s, nil, err
	}
	last, err := (&Reader{Conn: nc, Domain: domain, Stream: s, Subjects: ">"}).Last(ctx)
	if err != nil {
		return s, nil, nil //nolint:nilerr // the state is good without the message
	}
	return s, &last, nil
}

// NewestUnder returns the newest message under the subjects of a template. newest is the newest message of the whole
// stream, or nil; in a shared stream it is usually another publisher's. NewestUnder falls back to newest if it cannot
// find or read a message under the template's subjects.
func (s State) NewestUnder(ctx context.Context, nc *nats.Conn, domain, subjectTemplate string, newest *Message) *Message {
	own, err := Pattern(subjectTemplate)
	findable := err == nil && !s.SubjectTransform // else no filter matches relay's stored messages
	if !findable || newest == nil || Covered([]string{own}, newest.Subject) {
		return newest
	}
	last, err := (&Reader{Conn: nc, Domain: domain, Stream: s, Subjects: own}).Last(ctx)
	if err != nil {
		return newest
	}
	return &last
}

// streamInfo is the server's answer. Enumerations stay strings, so that a new value of a later server is no error.
type streamInfo struct {
	Config  streamConfig `json:"config"`
	Domain  string       `json:"domain"`
	Created time.Time    `json:"created"`
	State   struct {
		Messages  uint64    `json:"messages"`
		Bytes     uint64    `json:"bytes"`
		FirstSeq  uint64    `json:"first_seq"`
		LastSeq   uint64    `json:"last_seq"`
		FirstTime time.Time `json:"first_ts"`
		LastTime  time.Time `json:"last_ts"`
	} `json:"state"`
	Cluster *clusterInfo `json:"cluster"`
	Now     time.Time    `json:"ts"`
}

type streamConfig struct {
	Name              string            `json:"name"`
	Description       string            `json:"description,omitempty"`
	Subjects          []string          `json:"subjects,omitempty"`
	Retention         string            `json:"retention"`
	MaxConsumers      int               `json:"max_consumers"`
	MaxMsgs           int64             `json:"max_msgs"`
	MaxBytes          int64             `json:"max_bytes"`
	MaxAge            time.Duration     `json:"max_age"`
	MaxMsgsPerSubject int64             `json:"max_msgs_per_subject"`
	MaxMsgSize        int64             `json:"max_msg_size"`
	Discard           string            `json:"discard"`
	DiscardNewPer     bool              `json:"discard_new_per_subject,omitempty"`
	Storage           string            `json:"storage"`
	Replicas          int               `json:"num_replicas"`
	NoAck             bool              `json:"no_ack,omitempty"`
	DuplicateWindow   time.Duration     `json:"duplicate_window,omitempty"`
	Mirror            json.RawMessage   `json:"mirror,omitempty"`
	Sources           []json.RawMessage `json:"sources,omitempty"`
	SubjectTransform  json.RawMessage   `json:"subject_transform,omitempty"`
	Sealed            bool              `json:"sealed,omitempty"`
	DenyDelete        bool              `json:"deny_delete,omitempty"`
	DenyPurge         bool              `json:"deny_purge,omitempty"`
	AllowRollup       bool              `json:"allow_rollup_hdrs,omitempty"`
	AllowDirect       bool              `json:"allow_direct"`
	AllowMsgTTL       bool              `json:"allow_msg_ttl,omitempty"`
	AllowMsgCounter   bool              `json:"allow_msg_counter,omitempty"`
	Republish         json.RawMessage   `json:"republish,omitempty"`
	AllowAtomic       bool              `json:"allow_atomic,omitempty"`
	AllowBatched      bool              `json:"allow_batched,omitempty"`
	PersistMode       string            `json:"persist_mode,omitempty"`
	Metadata          map[string]string `json:"metadata,omitempty"`
}

// stream converts the server's STREAM.INFO answer into a State.
func (i streamInfo) stream() State {
	c := i.Config
	s := State{
		Name: c.Name, Domain: i.Domain, Subjects: c.Subjects,
		Storage: c.Storage, Retention: c.Retention, Discard: c.Discard, PersistMode: c.PersistMode,
		Replicas: c.Replicas, DuplicateWindow: c.DuplicateWindow,
		MaxMsgs: c.MaxMsgs, MaxBytes: c.MaxBytes, MaxAge: c.MaxAge, MaxMsgSize: c.MaxMsgSize,
		MaxMsgsPerSubject: c.MaxMsgsPerSubject, DiscardNewPerSubject: c.DiscardNewPer,
		NoAck: c.NoAck, Sealed: c.Sealed, Mirror: present(c.Mirror), Sources: len(c.Sources) > 0,
		SubjectTransform: present(c.SubjectTransform), AllowBatched: c.AllowBatched, AllowDirect: c.AllowDirect,
		AllowMsgTTL: c.AllowMsgTTL, AllowMsgCounter: c.AllowMsgCounter, AllowRollup: c.AllowRollup,
		DenyDelete: c.DenyDelete, DenyPurge: c.DenyPurge, Republish: present(c.Republish), AllowAtomic: c.AllowAtomic,
		Created: i.Created, FirstSeq: i.State.FirstSeq, LastSeq: i.State.LastSeq,
		Messages: i.State.Messages, Bytes: i.State.Bytes, LastTime: i.State.LastTime,
	}
	s.APILevel, _ = strconv.Atoi(c.Metadata["_nats.level"]) // absent before 2.11: level 0
	s.ServerVersion = c.Metadata["_nats.ver"]
	if s.Messages > 0 {
		s.FirstTime = i.State.FirstTime
	}
	if i.Cluster != nil && i.Cluster.Name != "" { // a single 2.12 server calls itself the leader
		s.Leader, s.Behind = i.Cluster.Leader, i.Cluster.behind(i.Now)
	}
	return s
}

func present(raw json.RawMessage) bool { return len(raw) > 0 && string(raw) != "null" }
