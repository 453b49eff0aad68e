package replication

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgproto3"
)

// The pace of status updates. Each costs both sides a system call.
const (
	settledPace = 100 * time.Millisecond // while no event is pending
	movingPace  = time.Second            // while events are pending and the confirmed LSN moves
)

// status is the state of the status updates.
type status struct {
	confirmed pglogrepl.LSN // to be sent; never goes back (I2)
	sent      pglogrepl.LSN // the last one that was sent
	sentAt    time.Time
	requested bool // the server has asked for an update
}

// Confirm sets the LSN that the next status update confirms. It ignores an LSN below an earlier one.
func (s *Session) Confirm(low pglogrepl.LSN) { s.status.confirmed = max(s.status.confirmed, low) }

// Confirmed returns the last LSN that was sent to the server, 0 if none was.
func (s *Session) Confirmed() pglogrepl.LSN { return s.status.sent }

// Report sends a status update if one is due, and returns when the next one is due if nothing happens until then.
// settled means that no event is pending. An error ends the session.
func (s *Session) Report(now time.Time, settled bool) (time.Time, error) {
	if due := s.reportDue(settled); now.Before(due) {
		return due, nil
	}
	err := s.Flush(now)
	return s.reportDue(settled), err
}

// reportDue returns when the next status update is due. Zero means at once, for a server that has asked. settled means
// that no event is pending. A new confirmed LSN goes out soon; without one, an update only keeps the session alive.
func (s *Session) reportDue(settled bool) time.Time {
	switch st := &s.status; {
	case st.requested:
		return time.Time{}
	case st.confirmed > st.sent && settled:
		return st.sentAt.Add(settledPace)
	case st.confirmed > st.sent:
		return st.sentAt.Add(min(movingPace, s.timeout/3))
	}
	return s.status.sentAt.Add(s.timeout / 3)
}

// Flush sends a status update now. Write, Flush and Apply always have the same value, the confirmed LSN (I2): the
// server takes a zero Flush for "unknown", and a Write beyond Flush for a promise.
func (s *Session) Flush(now time.Time) error {
	// The fields are the type, the Write, Flush and Apply LSNs, the client's clock, and the request for an answer.
	var b [1 + 8 + 8 + 8 + 8 + 1]byte
	b[0] = pglogrepl.StandbyStatusUpdateByteID
	for i := range 3 {
		binary.BigEndian.PutUint64(b[1+8*i:], uint64(s.status.confirmed))
	}
	binary.BigEndian.PutUint64(b[25:], uint64(now.UnixMicro()-pgEpoch))
	if s.needsAnswer(now) {
		b[33] = 1
	}

	if err := s.send(b[:]); err != nil {
		s.broken = true
		return fmt.Errorf("send status update: %w", err)
	}
	s.status.sent = s.status.confirmed
	s.status.sentAt = now
	s.status.requested = false
	return nil
}

// needsAnswer reports whether a status update asks the server for an answer. A server that gets updates unasked has no
// reason to send anything, and then a dead server looks like an idle one.
func (s *Session) needsAnswer(now time.Time) bool {
	if s.status.requested { // the update is an answer itself
		return false
	}
	moves := s.status.confirmed > s.status.sent
	heardLately := now.Sub(s.lastRead) < s.timeout/3
	return !moves || !heardLately
}

// send writes one CopyData message. It reads the clock itself, because the caller may have been blocked since it did.
func (s *Session) send(data []byte) error {
	if err := s.net.SetWriteDeadline(time.Now().Add(s.timeout / 3)); err != nil {
		return err
	}
	s.front.Send(&pgproto3.CopyData{Data: data})
	return s.front.Flush()
}

// stopDetector detects a server that shuts down and waits for a confirmation that cannot be given. Its walsender asks
// again after each answer, for ever, once in a round trip. An idle walsender asks twice in a session timeout.
type stopDetector struct {
	confirmed pglogrepl.LSN
	since     time.Time // of the first request that is counted
	count     int       // requests since then, while the confirmed LSN has not moved
}

// The server counts as stopping after stopRequests requests within stopPeriod, during which the confirmed LSN has
// stayed at one position below the end of the WAL.
const (
	stopRequests = 10
	stopPeriod   = 5 * time.Second
)

// requested counts a keepalive that requests an answer, and reports whether the server is shutting down. A stopping
// walsender asks again after each answer until all its WAL is confirmed. So the sign is stopRequests requests within
// stopPeriod, while the confirmed LSN stays at one position below walEnd.
func (d *stopDetector) requested(walEnd, confirmed pglogrepl.LSN, now time.Time) bool {
	serverWaits := walEnd > confirmed
	progressed := confirmed != d.confirmed
	if !serverWaits || progressed || now.Sub(d.since) > stopPeriod {
		*d = stopDetector{confirmed: confirmed, since: now}
	}
	if serverWaits {
		d.count++
	}
	return d.count >= stopRequests
}
