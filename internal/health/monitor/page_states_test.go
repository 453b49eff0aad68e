package monitor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// scene is a relay at one moment, with its past, as the page's tests need it.
type scene struct {
	name  string
	level finding.Level
	says  string // how the headline begins
	also  []string

	status    func(now time.Time) pump.Status
	past      func(ago time.Duration, s *pump.Status) // changes the status to what it was
	trouble   func(log *slog.Logger)
	stream    stream.State
	consumers []stream.Consumer
	streamErr error
	payloads  bool
	rollback  *ledger.Rollback
}

// lastEvents are the newest messages of a stream.
func lastEvents(now time.Time) (all []stream.Message) {
	for i := range uint64(newestMessages) {
		at := now.Add(-time.Duration(i*i) * 300 * time.Millisecond)
		order := fmt.Sprint(48211 - i/3)
		m := stream.Message{
			Sequence: 1_204_343 - i, Subject: "outbox.order." + []string{"shipped", "paid", "created"}[i%3], StoredAt: at, CommittedAt: at.Add(-4 * time.Millisecond),
			EventID: fmt.Sprintf("0192f3a1-7c0e-7b1c-9d4e-%012x", 1<<40-i), AggregateID: order, Payload: fmt.Appendf(nil, `{"order": %s, "note": "<b>fast</b>"}`, order),
			Header: nats.Header{"Nats-Msg-Id": {fmt.Sprint(i)}, "Traceparent": {"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"}},
		}
		m.PayloadBytes = len(m.Payload)
		all = append(all, m)
	}
	return all
}

// consumersAt are the consumers of a stream; billing has acked its last message some time ago.
func consumersAt(now time.Time, silent time.Duration) []stream.Consumer {
	return []stream.Consumer{
		{Name: "billing", Behind: 1204, Since: now.Add(-silent), Redelivered: 3, LastAck: now.Add(-silent), At: now},
		{Name: "shipping", LastAck: now.Add(-time.Second), Asked: true, At: now},
		{Name: "search-index", LastAck: now.Add(-time.Second), Asked: true, At: now},
	}
}

func rollbackBefore(now time.Time) *ledger.Rollback {
	return &ledger.Rollback{
		Events: 500, Found: now.Add(-time.Hour).UTC(), Stream: "OUTBOX", First: 1_203_001, Last: 1_203_500, Subjects: "outbox.>",
	}
}

const mib = 1 << 20

func leadingStatus(now time.Time) pump.Status {
	confirmed, restart, retained, behind, safe, pid := pglogrepl.LSN(0x1A2B3C80), pglogrepl.LSN(0x19000000), int64(48*mib), int64(900), int64(1976*mib), int32(4711)
	return pump.Status{
		State: pump.StatePublishing, Since: now.Add(-5 * time.Hour), Confirmed: confirmed, CaughtUp: true, LastStored: now.Add(-time.Second),
		Sessions: 1, Counts: publisher.Counts{Published: 1_204_331, Skipped: 12, Epochs: 3}, SlotAt: now.Add(-8 * time.Second),
		Slot: &slot.Slot{
			Name: "outbox_relay", Plugin: "pgoutput", Type: "logical", Active: true, ActivePID: &pid, WALStatus: "reserved",
			RestartLSN: &restart, ConfirmedFlushLSN: &confirmed, RetainedBytes: &retained, UnconfirmedBytes: &behind, SafeWALBytes: &safe,
		},
	}
}

// wave makes rates that look like a day's.
func wave(ago time.Duration) uint64 {
	x := ago.Seconds()
	return uint64(1_204_331 - 240*x + 9000*math.Sin(x/70) + 1500*math.Sin(x/11))
}

func goodStream(now time.Time) stream.State {
	return stream.State{
		Name: "OUTBOX", Subjects: []string{"outbox.>"}, Storage: "file", Retention: "limits", Discard: "new", Replicas: 3,
		DuplicateWindow: 2 * time.Minute, AllowBatched: true, APILevel: 4, Messages: 1_204_343, Bytes: 912 * mib, LastTime: now.Add(-time.Second),
		MaxBytes: -1,
	}
}

func scenes(now time.Time) []scene {
	at := func(s pump.Status, change func(*pump.Status)) func(time.Time) pump.Status {
		return func(time.Time) pump.Status {
			change(&s)
			return s
		}
	}
	busy := func(ago time.Duration, s *pump.Status) {
		s.Counts.Published = wave(ago)
		s.Events = int(60 + 50*math.Sin(ago.Seconds()/13))
		s.Oldest = now.Add(-ago).Add(-time.Duration(8+5*math.Sin(ago.Seconds()/40)) * time.Millisecond)
	}
	return []scene{
		{
			name: "leading", level: finding.OK, says: "Delivering. Nothing is pending.", also: []string{
				"1 204 331 events",
				"Nothing since this relay started", "3 replicas",
			},
			status: at(leadingStatus(now), func(*pump.Status) {}), past: busy, stream: goodStream(now), consumers: consumersAt(now, 0)[1:],
		},
		{
			name: "consumer", level: finding.Warn, says: "Delivering, but consumer billing is stalled.", also: []string{
				"consumer billing has acked nothing for 12 m, and 1 204 messages wait: no process asks for them", "start its service, or if that runs", "1 204 behind: billing",
			},
			status: leadingStatus, past: busy, stream: goodStream(now), consumers: consumersAt(now, 12*time.Minute), payloads: true,
		},
		{
			name: "late", level: finding.Warn, says: "Delivering, but consumer overview_payments is late.",
			also:   []string{"has waited 14 m for consumer overview_payments, which is 12 045 messages behind"},
			status: leadingStatus, past: busy, stream: goodStream(now),
			consumers: append(consumersAt(now, 0)[1:], stream.Consumer{
				Name: "overview_payments", Behind: 12_045, Since: now.Add(-14 * time.Minute), LastAck: now, Asked: true, At: now,
			}),
		},
		{
			name: "rollback", level: finding.Warn, says: "Delivering, but published events were rolled back.",
			also:   []string{"has rolled back 500 stored events", "--since 1203001 --until 1203500"},
			status: leadingStatus, past: busy, stream: goodStream(now), consumers: consumersAt(now, 0)[1:], rollback: rollbackBefore(now),
		},
		{
			name: "rollback-and-consumer", level: finding.Warn, says: "Delivering, but consumer billing is stalled.",
			also:   []string{"has rolled back 500 stored events"},
			status: leadingStatus, past: busy, stream: goodStream(now), consumers: consumersAt(now, 12*time.Minute), rollback: rollbackBefore(now),
		},
		{
			name: "standby", level: finding.OK, says: "Standing by", also: []string{
				"Walsender pid 4711 (for relay on 10.0.0.7) holds the slot.",
				"takes over",
			},
			status: at(leadingStatus(now), func(s *pump.Status) {
				s.State, s.Counts, s.Sessions, s.CaughtUp, s.LastStored = pump.StateStandby, publisher.Counts{}, 0, false, time.Time{}
				s.Slot.Holder = &slot.Holder{PID: 4711, Address: "10.0.0.7", ApplicationName: "relay"}
			}), past: func(time.Duration, *pump.Status) {}, stream: goodStream(now),
		},
		{
			name: "paused", level: finding.Fail, says: "Paused since", also: []string{
				"the stream is full: maximum bytes exceeded (10077)", "8 192 events are pending, the oldest for 4 m", "unless events flow again", "--max-bytes=2147483648", "make room", "47 times since", "relay paused", "is full, 1.0 GiB of 1.0 GiB",
			},
			status: at(leadingStatus(now), func(s *pump.Status) {
				s.State, s.Since, s.WaitingSince, s.WaitingFor = pump.StateResuming, now.Add(-3*time.Second), now.Add(-4*time.Minute), "the stream is full: maximum bytes exceeded (10077)"
				s.Events, s.Bytes, s.Oldest, s.LastStored = 8192, 9*mib, now.Add(-4*time.Minute), now.Add(-4*time.Minute)
				s.Slot.WALStatus = "extended"
				*s.Slot.RetainedBytes, *s.Slot.UnconfirmedBytes, *s.Slot.SafeWALBytes = 1300*mib, 1240*mib, 748*mib
			}),
			past: func(ago time.Duration, s *pump.Status) {
				stopped := 4 * time.Minute
				if ago >= stopped {
					*s = leadingStatus(now)
					busy(ago, s)
					s.SlotAt = now.Add(-ago)
					s.Counts.Published = wave(ago) - wave(stopped) + 1_204_331
					return
				}
				moved := int64(ago.Seconds() * 5 * mib)
				s.SlotAt, s.Oldest = now.Add(-ago), now.Add(-stopped)
				*s.Slot.RetainedBytes -= moved
				*s.Slot.UnconfirmedBytes -= moved
				*s.Slot.SafeWALBytes += moved
			},
			trouble: func(log *slog.Logger) {
				for range 47 {
					log.Warn("publishing is paused, trying again", "reason", "the stream is full: maximum bytes exceeded (10077)",
						"code", "refused",
						"fix", "make room: relay status names what is full; if it names nothing, look at the server's disk and log")
				}
			},
			stream: func() stream.State {
				s := goodStream(now)
				s.MaxBytes, s.Bytes, s.DuplicateWindow = 1<<30, 1<<30, time.Minute
				return s
			}(),
		},
		{
			name: "lagging", level: finding.Fail, says: "Delivering, but behind.", also: []string{"8 192 events are pending, the oldest for 3 m 20 s.", "trying again timeout", "2 events are parked"},
			status: at(leadingStatus(now), func(s *pump.Status) {
				s.Events, s.Bytes, s.Oldest, s.Parked = 8192, 40*mib, now.Add(-200*time.Second), 2
				*s.Slot.RetainedBytes, *s.Slot.UnconfirmedBytes, *s.Slot.SafeWALBytes = 700*mib, 620*mib, 1348*mib
			}),
			past: func(ago time.Duration, s *pump.Status) {
				s.Counts.Published = wave(ago)
				lag := max(0, 200*time.Second-ago/3)
				if ago < 700*time.Second && ago > 640*time.Second {
					s.WaitingFor = "no answer"
				}
				s.Oldest, s.SlotAt = now.Add(-ago).Add(-lag), now.Add(-ago)
				*s.Slot.RetainedBytes -= int64(ago.Seconds()) * mib / 2
				*s.Slot.UnconfirmedBytes -= int64(ago.Seconds()) * mib / 2
				*s.Slot.SafeWALBytes += int64(ago.Seconds()) * mib / 2
			},
			trouble: func(log *slog.Logger) {
				log.Error("order broken: an event is in the stream and an earlier one is not", "event_id", "7b1c", "position", "0/1A2B")
				log.Warn("publishing is paused, trying again", "reason", "no answer for 10s", "code", "timeout", "fix", "")
			},
			streamErr: &finding.Error{
				Err: errors.New("cannot connect to nats://nats:4222: no servers available for connection"),
				Fix: "see that NATS runs, and --nats-url",
			},
		},
		{
			name: "danger", level: finding.Fail, says: "Delivering, but the slot is in danger.", also: []string{
				"pg_stat_activity",
				"The slot is invalidated in about 18 m", "For the oldest transaction", "85 %",
			},
			status: at(leadingStatus(now), func(s *pump.Status) {
				s.Slot.WALStatus = "extended"
				*s.Slot.RetainedBytes, *s.Slot.UnconfirmedBytes, *s.Slot.SafeWALBytes = 1740*mib, 2048, 308*mib
				s.SlotAt = now
			}),
			past: func(ago time.Duration, s *pump.Status) {
				busy(ago, s)
				moved := int64(ago.Seconds() * 0.28 * mib)
				s.SlotAt = now.Add(-ago)
				*s.Slot.ConfirmedFlushLSN -= pglogrepl.LSN(moved)
				*s.Slot.RetainedBytes -= moved
				*s.Slot.SafeWALBytes += moved
			},
			stream: goodStream(now),
		},
		{
			name: "invalidated", level: finding.Fail, says: "Not relaying since", also: []string{
				"Safe WAL size" + "none", "Time left if stalled" + "invalidated", // a term, and its value
			},
			status: at(leadingStatus(now), func(s *pump.Status) {
				s.State, s.WaitingFor, s.WaitingSince = pump.StateStandby, "the slot is invalidated", now.Add(-time.Minute)
				// PostgreSQL has cleared restart_lsn and safe_wal_size.
				s.Slot = &slot.Slot{Name: "outbox_relay", Plugin: "pgoutput", Type: "logical", WALStatus: "lost"}
			}),
			past: func(time.Duration, *pump.Status) {}, stream: goodStream(now),
		},
		{
			name: "unreachable", level: finding.Fail, says: "Not relaying since", also: []string{
				"connection refused",
				"PostgreSQL has not responded yet",
			},
			status: func(time.Time) pump.Status {
				return pump.Status{
					State: pump.StateStandby, Since: now.Add(-time.Minute), WaitingFor: "connection refused",
					WaitingSince: now.Add(-time.Minute),
				}
			},
			past: func(time.Duration, *pump.Status) {},
			trouble: func(log *slog.Logger) {
				log.Warn("PostgreSQL cannot be used, trying again", "reason", "connection refused", "fix",
					"see that PostgreSQL runs at 10.0.0.9:5432")
			},
			streamErr: errors.New("not asked"),
		},
		{
			name: "starting", level: finding.Warn, says: "Starting since", also: []string{"reads the end of the stream back"},
			status: at(leadingStatus(now), func(s *pump.Status) { s.State, s.Since = pump.StateResuming, now.Add(-time.Second) }),
			past:   func(time.Duration, *pump.Status) {}, stream: goodStream(now),
		},
		{
			name: "stopping", level: finding.Warn, says: "Stopping since", also: []string{"draining"},
			status: at(leadingStatus(now), func(s *pump.Status) {
				s.State, s.Since, s.Events = pump.StateDraining, now.Add(-time.Second),
					40
			}),
			past: func(time.Duration, *pump.Status) {}, stream: goodStream(now),
		},
	}
}

// page returns the page of the scene, its answer about the stream there.
func (s scene) page(t testing.TB, now time.Time) http.Handler {
	t.Helper()
	m := New(Facts{
		Version: "v0.4.0", Slot: "outbox_relay", Table: "public.outbox", Postgres: "db.example:5432/shop", Stream: "OUTBOX", Subject: "outbox.{topic}", NATS: "nats://nats:4222", Listen: ":9464", Payloads: s.payloads,
	}, slog.New(slog.DiscardHandler))
	m.Find = func(_ context.Context, id string) (l finding.List) {
		l.OK(id, "stored")
		l.OK("table", "in public.outbox, written 4 m 2 s ago, at 2026-01-02T15:04:05Z")
		l.OK("stream", "OUTBOX, sequence 1204331, subject outbox.order.paid, stored 4.0 ms after its commit")
		l.OK("consumers", "billing: not delivered yet")
		l.OK("", "shipping: done")
		l.Add(finding.Unknown, "because", "", "GRANT SELECT ON public.outbox TO relay;", "<b>relay</b> may not read public.outbox")
		return l
	}
	m.LastRollback = func() *ledger.Rollback { return s.rollback }
	m.now, m.relay = func() time.Time { return now }, &told{status: s.status(now), turned: now}
	for ago := historySpan; ago >= 0; ago -= sampleEvery {
		status := s.status(now)
		if status.Slot != nil { // the past has a slot of its own
			copied := *status.Slot
			copied.RetainedBytes, copied.UnconfirmedBytes, copied.SafeWALBytes = copyOf(copied.RetainedBytes), copyOf(copied.UnconfirmedBytes), copyOf(copied.SafeWALBytes)
			copied.ConfirmedFlushLSN = copyOf(copied.ConfirmedFlushLSN)
			status.Slot = &copied
		}
		if ago > 0 {
			s.past(ago, &status)
		}
		for range 5 * min(status.Events%8192, 1) {
			m.history.observe(time.Duration(3+2*math.Sin(ago.Seconds()/30)) * time.Millisecond)
		}
		if status.Events%8192 > 0 {
			m.history.observe(time.Duration(9+7*math.Sin(ago.Seconds()/9)) * time.Millisecond)
		}
		m.history.add(status, now.Add(-ago))
	}
	if s.trouble != nil {
		s.trouble(m.Log)
	}
	var stop func()
	m.stream, stop = newStreamWatch(t.Context(), nil)
	stop()
	m.stream.storeAnswer(&stream.View{State: s.stream, Consumers: s.consumers, Newest: lastEvents(now)}, s.streamErr)
	m.stream.answeredAt = now
	return m.Handler()
}

func copyOf[T any](v *T) *T {
	if v == nil {
		return nil
	}
	c := *v
	return &c
}
