package monitor

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// broker counts what a watch asks of it.
type broker struct {
	opened, closed, looks, most int
	away                        error
}

func (b *broker) open(context.Context) (Viewer, error) {
	b.opened++
	return b, b.away
}

func (b *broker) Look(_ context.Context, newest int) (stream.View, error) {
	b.looks++
	b.most = max(b.most, newest)
	return stream.View{}, nil
}

func (b *broker) Close() { b.closed++ }

// NATS is asked only while somebody looks, at most every two seconds however many look, and over one connection.
func TestStreamWatchAsksLittle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := &broker{}
		w, stop := newStreamWatch(t.Context(), b.open)
		defer stop()
		pass := func(d time.Duration) {
			time.Sleep(d) //nolint:forbidigo // the bubble's clock
			synctest.Wait()
		}
		for range 200 { // 20 s
			w.wanted(0)
			w.wanted(newestMessages)
			w.wanted(0)
			pass(100 * time.Millisecond)
		}
		if b.opened != 1 || b.looks < 9 || b.looks > 11 || b.most != newestMessages {
			t.Errorf("in 20 s: %+v", *b)
		}
		looks := b.looks
		pass(2 * streamIdle)
		if b.closed != 1 || b.looks > looks+1 {
			t.Errorf("when nobody looks: %+v", *b)
		}
		b.away = errors.New("no servers available")
		for range 600 { // a minute
			w.wanted(0)
			pass(100 * time.Millisecond)
		}
		if _, _, err := w.last(); b.opened != 3 || !errors.Is(err, b.away) {
			t.Errorf("while NATS is away: %+v, %v", *b, err)
		}
	})
}

// A standby links to the leader only if its own settings tell where that one listens.
func TestLeaderPage(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ listen, holder, want string }{
		{":9464", "10.0.0.7", "http://10.0.0.7:9464/"},
		{"0.0.0.0:9465", "fd00::7", "http://[fd00::7]:9465/"},
		{DefaultListen, "10.0.0.7", ""},
		{":9464", "127.0.0.1", ""}, // the page of this relay
		{":9464", "local", ""},
		{"", "10.0.0.7", ""},
	} {
		if got := leaderPage(&slot.Slot{Holder: &slot.Holder{Address: test.holder}}, test.listen); got != test.want {
			t.Errorf("%+v: %q", test, got)
		}
	}
}

func TestFirstVisitWaitsBrieflyForNATS(t *testing.T) {
	t.Parallel()
	for delay, whole := range map[time.Duration]bool{100 * time.Millisecond: true, 5 * time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			m := New(Facts{}, slog.New(slog.DiscardHandler))
			stop := m.Watch(t.Context(), &told{status: leadingStatus(time.Now()), turned: time.Now()}, func(context.Context) (Viewer, error) {
				<-time.After(delay)
				return &broker{}, nil
			})
			defer stop()
			if got := strings.Contains(ask(t, m.Handler(), "/").Body.String(), "The stream is empty"); got != whole {
				t.Errorf("NATS answers after %s: the page has its answer: %t", delay, got)
			}
		})
	}
}
