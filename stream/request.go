package stream

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// ask sends a request, and waits for the answer on a subscription of its own, for at most apiTimeout. A cluster between
// two leaders drops a request silently, and the next leader never sees it. So with again, ask repeats the request after
// each askEvery, and takes the first answer to any of them. The server does not answer a subject that it refuses to
// this user, so after each silence ask looks for that refusal in the connection's last error.
func ask(ctx context.Context, nc *nats.Conn, subject string, body []byte, again bool) (*nats.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	before := nc.LastError()
	inbox := nc.NewInbox() // for this request alone
	answers, err := nc.SubscribeSync(inbox)
	if err != nil {
		return nil, err
	}
	defer answers.Unsubscribe() //nolint:errcheck // fails only on a connection that is gone
	onlyFollowers := false      // they have answered and the leader has not, so silence means that there is no leader
	for tries := 0; ; tries++ {
		if tries == 0 || again {
			if err := nc.PublishRequest(subject, inbox, body); err != nil {
				return nil, err
			}
		}
		answer, skippedFollower, err := nextAnswer(ctx, answers, subject)
		onlyFollowers = onlyFollowers || skippedFollower
		if err == nil {
			return answer, nil
		}
		if refusal := refusedSince(nc, before); refusal != nil {
			return nil, refusal
		}
		silence := errors.Is(err, context.DeadlineExceeded)
		if silence && ctx.Err() == nil { // only this try has timed out
			continue
		}
		if silence && onlyFollowers {
			return answer, fmt.Errorf("%w: %w", ErrStreamUnavailable, err)
		}
		return answer, err
	}
}

// nextAnswer waits for an answer to a request on this subject, for at most askEvery. It skips a stream's info that is
// from a follower, which can lack acked messages.
func nextAnswer(
	ctx context.Context, answers *nats.Subscription, subject string,
) (answer *nats.Msg, skippedFollower bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, askEvery)
	defer cancel()
	answer, err = answers.NextMsgWithContext(ctx)
	for err == nil && strings.Contains(subject, ".STREAM.INFO.") && fromFollower(answer.Data) {
		skippedFollower = true
		answer, err = answers.NextMsgWithContext(ctx)
	}
	return answer, skippedFollower, err
}

// askShared sends a request, repeats it after each askEvery, and returns the first answer or error. Unlike ask it
// cannot wait for a second answer. But all its requests on a connection share one subscription, so any number of them
// fit into an account's limit.
func askShared(ctx context.Context, nc *nats.Conn, subject string, body []byte) (*nats.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	type result struct {
		answer *nats.Msg
		err    error
	}
	before := nc.LastError()
	first := make(chan result, 1)
	again := time.NewTicker(askEvery)
	defer again.Stop()
	for {
		go func() {
			answer, err := nc.RequestWithContext(ctx, subject, body)
			select {
			case first <- result{answer, err}:
			default:
			}
		}()
		select {
		case r := <-first:
			return r.answer, r.err
		case <-again.C:
		}
		if refusal := refusedSince(nc, before); refusal != nil {
			return nil, refusal
		}
	}
}

// refusedSince returns an ErrNoPermission if the server has refused a subject since before was the connection's last
// error. The server does not answer such a request.
func refusedSince(nc *nats.Conn, before error) error {
	refusal := nc.LastError()
	if refusal != before && errors.Is(refusal, nats.ErrPermissionViolation) { //nolint:errorlint // the very same error, not one like it
		return fmt.Errorf("%w: %w", ErrNoPermission, refusal)
	}
	return nil
}

// refusable returns a context that ends when the server refuses a subject to this user, with an ErrNoPermission as its
// cause. The server does not answer such a request, so a goroutine polls the connection's last error.
func refusable(ctx context.Context, nc *nats.Conn) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	before := nc.LastError()
	go func() {
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			if refusal := refusedSince(nc, before); refusal != nil {
				cancel(refusal)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}
