package checkup

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/stream"
)

// TestDoctorFindings has what a server of the other tests cannot show.
func TestDoctorFindings(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sick func(*NATS)
		want string // "!" before a failure, "?" where something could not be looked at
	}{
		"well":              {func(*NATS) {}, ""},
		"old server":        {func(e *NATS) { e.ServerVersion = "2.9.25" }, "nats_version"},
		"old cluster":       {func(e *NATS) { e.Stream.APILevel = 1 }, "nats_version"},
		"unreadable":        {func(e *NATS) { e.ServerVersion = "dev" }, ""},
		"credentials end":   {func(e *NATS) { e.User.Expires = time.Hour }, "nats_credentials_expire"},
		"credentials last":  {func(e *NATS) { e.User.Expires = 1000 * time.Hour }, ""},
		"user not known":    {func(e *NATS) { e.User, e.UserErr = nil, errors.New("hidden") }, "?"},
		"account not known": {func(e *NATS) { e.Account, e.AccountErr = nil, errors.New("no answer") }, ""},
		"account fills":     {func(e *NATS) { e.Account.Storage, e.Account.Limits.MaxStorage = 91, 100 }, "account_storage"},
		"memory fills": {func(e *NATS) {
			e.Stream.Storage = "memory"
			e.Account.Memory, e.Account.Limits.MaxMemory = 100, 100
		}, "!account_storage stream_memory"},
		"no leader": {func(e *NATS) {
			e.Stream, e.StreamErr = nil, &finding.Error{Code: finding.StreamNoLeader, Err: stream.ErrStreamUnavailable}
		}, "!stream_no_leader"},
		"no answer": {func(e *NATS) {
			e.Stream, e.StreamErr = nil, &finding.Error{Code: finding.StreamUnknown, Err: errors.New("no answer")}
		}, "!stream_unknown"},
		"short delay":     {func(e *NATS) { e.Stream.Replicas, e.ConfirmDelay = 1, time.Minute }, "stream_replicas"},
		"confirm delay":   {func(e *NATS) { e.Stream.Replicas, e.ConfirmDelay = 1, 130*time.Second }, ""},
		"tail not known":  {func(e *NATS) { e.Tail, e.TailErr = nil, errors.New("no answer") }, "?"},
		"no system":       {func(e *NATS) { e.Tail = nil }, "?"},
		"refusing limits": {func(e *NATS) { e.Stream.MaxMsgsPerSubject, e.Stream.DiscardNewPerSubject = 1, true }, "stream_subject_limit"},
		"bytes":           {func(e *NATS) { e.Stream.MaxBytes, e.Stream.Bytes = 1000, 950 }, "stream_full"},

		// The connected server is new in each of these, as behind a leaf node.
		"limit on 2.14":     {func(e *NATS) { e.Stream.ServerVersion, e.Stream.MaxBytes = "2.14.10", 1000 }, ""},
		"limit on 2.12":     {func(e *NATS) { e.Stream.ServerVersion, e.Stream.MaxBytes = "2.12.15", 1000 }, "nats_version"},
		"limit on 2.10":     {func(e *NATS) { e.Stream.ServerVersion, e.Stream.MaxBytes = "", 1000 }, "nats_version"},
		"max_msgs on 2.12":  {func(e *NATS) { e.Stream.ServerVersion, e.Stream.MaxMsgs = "2.12.15", 1000 }, "nats_version"},
		"unlimited on 2.12": {func(e *NATS) { e.Stream.ServerVersion = "2.12.15" }, ""},
		"one replica on 2.12": {func(e *NATS) {
			e.Stream.ServerVersion = "2.12.15"
			e.Stream.MaxBytes = 1000
			e.Stream.Replicas = 1
		}, "stream_replicas"},
	} {
		e := NATS{
			Servers: "nats://h:4222", StreamName: "S", Template: "s.{topic}", Inboxes: "_INBOX.>", ServerVersion: "2.15.3", MaxPayload: 1 << 20, Account: &stream.Account{},
			User: &stream.User{}, Tail: &Tail{Read: 3},
			Stream: &stream.State{
				Name: "S", Subjects: []string{"s.>"}, Storage: "file", Retention: "limits", Discard: "new", Replicas: 3,
				DuplicateWindow: stream.DefaultDuplicateWindow, AllowBatched: true, APILevel: stream.BatchAPILevel,
				ServerVersion: "2.15.3",
			},
		}
		c.sick(&e)
		var got []string
		for _, f := range e.Findings() {
			switch {
			case f.Level == finding.Unknown:
				got = append(got, "?")
			case f.Level == finding.Fail:
				got = append(got, "!"+string(f.Code))
			case f.Code != "":
				got = append(got, string(f.Code))
			}
			if f.About == "" || f.Text == "" || (f.Code == "") != (f.Level <= finding.Unknown) {
				t.Errorf("%s: %+v", name, f)
			}
		}
		slices.Sort(got)
		if want := strings.Fields(c.want); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}

func TestPayloadAndRetention(t *testing.T) {
	t.Parallel()
	e := NATS{MaxPayload: 10000, Stream: &stream.State{Name: "S", MaxMsgSize: -1, DuplicateWindow: 2 * time.Minute}}
	for bytes, want := range map[int64]finding.Level{
		0: finding.OK, 5000: finding.OK, 9000: finding.Warn, 9600: finding.Fail,
		1 << 20: finding.Fail,
	} {
		if got := e.JudgePayload(bytes, "3 rows"); got.Worst() != want {
			t.Errorf("%d bytes: %+v", bytes, got)
		}
	}
	e.Stream.MaxMsgSize = 1000
	if got := e.JudgePayload(700, "3 rows"); got.Worst() != finding.Fail || !strings.Contains(got[0].Fix, "nats stream edit S") {
		t.Errorf("over the stream's limit: %+v", got)
	}
	for retention, want := range map[time.Duration]finding.Level{
		time.Minute: finding.Fail, 2 * time.Minute: finding.OK,
		time.Hour: finding.OK,
	} {
		if got := e.JudgeRetention(retention); len(got) != 1 || got.Worst() != want {
			t.Errorf("%s: %+v", retention, got)
		}
	}
	if got := e.JudgeRetention(0); len(got) > 0 {
		t.Error("a retention that was not given was judged")
	}
}
