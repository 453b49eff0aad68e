package watcher

import (
	"context"
	"errors"
	"time"

	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/consumer/schedule"
	"github.com/relay/relay/stream"
)

// lookTimeout bounds a look, including its logins.
const lookTimeout = time.Minute

// look is the state of a stream and its consumers. It is read before any record, so a message that it shows as acked
// has had its commit.
type look struct {
	*effects.Report
	reader    *stream.Reader
	records   *effects.Database
	views     map[string]schedule.View // by service
	forgotten map[string]time.Duration // by service
	wentBack  bool                     // since the beginning of the latest round
}

func (s *streamWatch) look(ctx context.Context) (*look, error) {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	server, err := s.database.identify(ctx)
	if err != nil {
		return nil, err
	}
	l := &look{views: map[string]schedule.View{}}
	if l.records, err = effects.Open(ctx, s.database.conn, s.name); err != nil {
		return nil, err
	}
	if l.reader, err = s.broker.reader(ctx, s.name); err != nil {
		return nil, err
	}
	state := l.reader.Stream
	if state.Retention != "limits" {
		return nil, errRemoves
	}
	if l.Report, err = effects.Consumers(ctx, l.reader, l.records); err != nil {
		return nil, err
	}
	if l.wentBack, err = wentBack(ctx, l.reader, s.state); err != nil {
		return nil, err
	}
	for _, b := range l.Consumers {
		l.views[b.Name] = schedule.View{Basis: server + b.Basis(), First: state.FirstSeq, Last: state.LastSeq, Acked: b.Acked()}
	}
	if l.forgotten, err = l.Forgotten(ctx, l.records, state); err != nil {
		return nil, err
	}
	return l, nil
}

// wentBack reports whether the stream has lost the end that it had earlier. New messages can have filled it up again,
// so the sequences alone do not tell.
func wentBack(ctx context.Context, reader *stream.Reader, earlier stream.State) (bool, error) {
	if reader.Stream.LastSeq < earlier.LastSeq {
		return true, nil
	}
	if earlier.LastSeq == 0 {
		return false, nil
	}
	m, err := reader.At(ctx, earlier.LastSeq)
	if errors.Is(err, stream.ErrNoMessage) { // it has expired, or was deleted
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return !m.StoredAt.Equal(earlier.LastTime), nil
}

// confirm returns errChanged unless a look still holds for some services. Their records can be missing for a good
// reason: a replay has begun since, or the watcher's connection still leads to a former primary. So it logs in again,
// and l then uses the new connection.
func (s *streamWatch) confirm(ctx context.Context, l *look, services []string) error {
	s.database.close(ctx)
	again, err := s.look(ctx)
	if err != nil {
		return err
	}
	for _, name := range services {
		if again.wentBack || !again.views[name].Continues(l.views[name]) {
			return errChanged
		}
	}
	l.records = again.records
	return nil
}
