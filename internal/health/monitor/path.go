package monitor

import (
	"fmt"
	"net"
	"net/url"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// station is one box in the page's diagram of the events' path (table, slot, relay, stream, consumers), with the figure
// that counts there.
type station struct {
	Kind, Name string // for example "slot" and "outbox_relay"
	Figure     string
	Unit       string
	Level      finding.Level // worse than OK: something here needs a look
	Cut        bool          // events do not get here from the station before
}

// The stations.
const (
	atTable = iota
	atSlot
	atRelay
	atStream
	atConsumers
)

// path returns the five boxes of the page's diagram of the events' path, each with its figure and level, and sets Cut
// on a box that events do not reach. A figure stays unknown unless the status or NATS has it. judged is the verdict on
// the relay alone, without the diagnosis of the servers.
func (v pageView) path(judged verdict, seen overview) []station {
	s := v.Status
	stuck := seen.Stalled()
	consumersLevel := max(stuck.Worst(), seen.Late().Worst())
	rate := v.Figures[0]
	p := []station{
		atTable:     {Kind: "table", Name: v.Table, Figure: human.Unknown, Unit: "oldest pending"},
		atSlot:      {Kind: "slot", Name: v.Slot, Figure: human.Unknown, Unit: "WAL retained", Level: v.Danger.Level},
		atRelay:     {Kind: "relay", Name: string(s.State), Figure: rate.Now, Unit: rate.Suffix, Level: judged.Level},
		atStream:    {Kind: "stream", Name: v.Stream, Figure: human.Unknown, Unit: "messages", Level: streamLevel(seen)},
		atConsumers: {Kind: "consumers", Name: "unknown", Figure: human.Unknown, Level: consumersLevel, Cut: len(stuck) > 0},
	}
	if lag, known := shownLag(s, v.Now); known {
		p[atTable].showLag(lag)
	}
	if s.Slot != nil {
		p[atSlot].Figure = human.SizeOr(s.Slot.RetainedBytes)
	}
	p[atRelay].showRelay(s, judged.Level)
	if v.Live != nil {
		p[atStream].Figure = human.Count(v.Live.Messages)
		p[atConsumers].showConsumers(v.Live)
	}
	if cut := cutAt(s, judged.Level); cut != notCut {
		p[cut].Cut = true
		if cut == atStream && s.WaitingFor != "" {
			blameStream(p, s.State, judged.Level)
		}
	}
	return p
}

// blameStream adjusts the path of a relay that waits for NATS: the stream takes the level of the verdict, and the relay
// shows only a warning.
func blameStream(p []station, state pump.State, level finding.Level) {
	p[atStream].Level = max(p[atStream].Level, level)
	p[atRelay].Level = finding.Warn
	if state == pump.StateResuming {
		p[atRelay].Name = "paused"
	}
}

// showLag fills in the table's box: the age of the oldest pending event, or that none is pending.
func (s *station) showLag(lag time.Duration) {
	if lag == 0 {
		s.Figure = "0"
		s.Unit = "pending"
		return
	}
	s.Figure = human.ShortSpan(lag.Seconds())
}

// streamLevel colours the stream by what limits delivery, not by advice about its settings.
func streamLevel(seen overview) finding.Level {
	if seen.Stream == nil {
		return finding.OK
	}
	return max(seen.Stream.JudgeLimits().Worst(), seen.StreamFaults().From(finding.Fail).Worst())
}

// notCut is the result of cutAt if events get through, as far as this relay knows.
const notCut = -1

// cutAt returns the first station that no event reaches, or notCut. level is that of the verdict on the relay. A relay
// that holds the slot, or leaves it free for want of NATS, cannot get events into the stream. Any other relay in
// trouble gets none from the slot.
func cutAt(s pump.Status, level finding.Level) int {
	switch {
	case level < finding.Fail && s.WaitingFor == "":
		return notCut
	case s.Leading() || s.NoBroker:
		return atStream
	}
	return atRelay
}

// showRelay adjusts the relay's box in the diagram, which shows the rate by default. A leader with a warning or worse
// shows its pending events instead, if it has any, and a relay that does not lead shows why it has no rate. level is
// that of the verdict on the relay.
func (s *station) showRelay(status pump.Status, level finding.Level) {
	switch {
	case status.Leading() && status.Events > 0 && level >= finding.Warn:
		s.Figure = human.Count(uint64(status.Events))
		s.Unit = "pending"
	case waitsForNATS(status):
		s.Name = "paused"
		s.Figure = ""
		s.Unit = "waits for NATS"
	case !status.Leading():
		s.Figure = ""
		s.Unit = "not the leader"
	}
}

// showConsumers fills in the last station: the number of consumers, and the largest backlog among them.
func (s *station) showConsumers(live *stream.View) {
	s.Name = fmt.Sprint(len(live.Consumers))
	switch {
	case live.Unknown != nil:
		s.Name = "unknown"
		return
	case len(live.Consumers) == 0:
		s.Name = "none yet"
		s.Figure = ""
		return
	}
	most := live.Consumers[0]
	for _, c := range live.Consumers {
		if c.Behind > most.Behind {
			most = c
		}
	}
	s.Figure = human.Count(most.Behind)
	s.Unit = "behind"
	if most.Behind > 0 && len(live.Consumers) > 1 {
		s.Unit = "behind: " + most.Name
	}
}

// leaderPage guesses the address of the leader's page, for a link on a standby's. The host is the client address of the
// slot's holder. The port is this relay's own, since the relays of a slot are taken to have the same settings. The
// result is "" if the holder is not known, or if either address is a loopback address.
func leaderPage(s *slot.Slot, listen string) string {
	host, port, err := net.SplitHostPort(listen)
	if err != nil || s == nil || s.Holder == nil || net.ParseIP(s.Holder.Address) == nil {
		return ""
	}
	listensLocally := host == "localhost" || net.ParseIP(host).IsLoopback()
	if listensLocally || net.ParseIP(s.Holder.Address).IsLoopback() {
		return ""
	}
	return (&url.URL{Scheme: "http", Host: net.JoinHostPort(s.Holder.Address, port), Path: "/"}).String()
}

// LostAt returns when PostgreSQL will invalidate the slot if this relay stays paused at the stream. It returns nil if
// the relay is not paused there, if the slot is lost already, or if that time is unknown or more than warningLeft away.
// A relay that cannot reach PostgreSQL has no current figures for a prediction.
func (v pageView) LostAt() *time.Time {
	s := v.Status
	// The break is at the stream if the relay leads, or leaves the slot free for want of NATS.
	pausedAtStream := s.WaitingFor != "" && cutAt(s, finding.Fail) == atStream
	if !pausedAtStream || v.Danger.LostIn == nil {
		return nil
	}
	if s.Slot.Lost() || *v.Danger.LostIn > warningLeft.Seconds() {
		return nil
	}
	return new(s.SlotAt.Add(human.LongTime(*v.Danger.LostIn)))
}
