package stream

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/limits"
)

// User is what the server tells a user about this user.
type User struct {
	Name        string        `json:"user"`
	Account     string        `json:"account"`
	Expires     time.Duration `json:"expires"` // time until the credentials end; 0: never
	Permissions *struct {
		Publish   subjectRule `json:"publish"`
		Subscribe subjectRule `json:"subscribe"`
	} `json:"permissions"` // nil: no restriction
}

// subjectRule allows and denies subjects. An empty Allow allows all. Deny wins over Allow.
type subjectRule struct {
	Allow []string `json:"allow"`
	Deny  []string `json:"deny"`
}

// allows reports whether the user may use all subjects of pattern, and whether some.
func (r subjectRule) allows(pattern string) (all, some bool) {
	all = (len(r.Allow) == 0 || Covered(r.Allow, pattern)) && !touched(r.Deny, pattern)
	some = (len(r.Allow) == 0 || touched(r.Allow, pattern)) && !Covered(r.Deny, pattern)
	return all, some
}

// userPatience bounds the wait for the answer: the server answers at once or never.
const userPatience = time.Second

var errUserHidden = errors.New("this user may not ask the server about itself ($SYS.REQ.USER.INFO)")

// AskUser asks the server for the permissions of this user. The user needs the right to ask, and the server a system
// account. ErrNoPermission means that the user may not subscribe to the subjects for answers.
func AskUser(ctx context.Context, nc *nats.Conn) (*User, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(limits.Of(ctx).Glance, userPatience))
	defer cancel()
	// The server refuses a subscription and a request in the same way, so wait for its refusal after each of them.
	inbox := nc.NewInbox()
	sub, err := nc.SubscribeSync(inbox)
	if err != nil {
		return nil, err
	}
	defer func() { _ = sub.Unsubscribe() }()
	if err := refused(ctx, nc); err != nil {
		return nil, err
	}
	if err := nc.PublishRequest("$SYS.REQ.USER.INFO", inbox, nil); err != nil {
		return nil, err
	}
	if err := refused(ctx, nc); errors.Is(err, ErrNoPermission) {
		return nil, errUserHidden
	} else if err != nil {
		return nil, err
	}
	return awaitUser(ctx, nc, sub)
}

// awaitUser returns the user in the answer of the server to which nc is connected. It skips those of other servers.
func awaitUser(ctx context.Context, nc *nats.Conn, sub *nats.Subscription) (*User, error) {
	for {
		answer, err := sub.NextMsgWithContext(ctx)
		if err != nil {
			return nil, fmt.Errorf("the server does not say what this user may do: %w", err)
		}
		if answer.Header.Get("Status") == "503" {
			return nil, errors.New("the server does not say what this user may do")
		}
		var reply struct {
			Server struct{ ID string }
			Data   *User
		}
		if err := json.Unmarshal(answer.Data, &reply); err != nil || reply.Data == nil {
			return nil, errors.Join(errors.New("the server's answer about this user cannot be read"), err)
		}
		// Behind a leaf node the hub answers too, about the leaf node's connection, to which it denies JetStream's API.
		if reply.Server.ID == nc.ConnectedServerId() {
			return reply.Data, nil
		}
	}
}

// refused waits until the server has seen everything that was sent, and returns its refusal, if there is one: a refusal
// arrives before the answer to a ping. It does not work once the server has refused something else on the connection.
func refused(ctx context.Context, nc *nats.Conn) error {
	if err := nc.FlushWithContext(ctx); err != nil {
		return err
	}
	if refusal := nc.LastError(); errors.Is(refusal, nats.ErrPermissionViolation) {
		return explain(fmt.Errorf("%w: %w", ErrNoPermission, refusal))
	}
	return nil
}

const soonExpired = 7 * 24 * time.Hour

// Judge judges whether the user may publish to some subjects, and subscribe to the subjects for answers. It trusts the
// server's answer; only publishing could prove it.
func (u *User) Judge(publishes []string, answers string) (l finding.List) {
	if left := u.Expires; left > 0 && left < soonExpired {
		l.Add(finding.Warn, "credentials", finding.NATSCredentialsExpire, "", "they end in %s", left.Round(time.Minute))
	}
	if u.Permissions == nil {
		l.OK("permissions", "none is denied to this user")
		return l
	}
	judge := func(rule subjectRule, verb, subject string) {
		fix := fmt.Sprintf("let this user %s %s in the server's configuration or its account", verb, subject)
		switch all, some := rule.allows(subject); {
		case all:
		case some:
			l.Add(finding.Warn, "permissions", finding.NATSPermission, fix, "this user may %s only a part of %s", verb, subject)
		default:
			l.Add(finding.Fail, "permissions", finding.NATSPermission, fix, "this user may not %s %s", verb, subject)
		}
	}
	for _, subject := range publishes {
		judge(u.Permissions.Publish, "publish to", subject)
	}
	judge(u.Permissions.Subscribe, "subscribe to", answers)
	if !l.Has("permissions") {
		l.OK("permissions", "may publish to %s and subscribe to %s, says the server", strings.Join(publishes, ", "), answers)
	}
	return l
}

// Publishes lists the subjects that a relay publishes to: those of its events, and two of the JetStream API.
func Publishes(domain, stream, subjectTemplate string) []string {
	api := apiPrefix(domain)
	subjects := []string{api + "STREAM.INFO." + stream, api + "STREAM.MSG.GET." + stream}
	if pattern, err := Pattern(subjectTemplate); err == nil {
		subjects = append([]string{pattern}, subjects...)
	}
	return subjects
}

// Answers returns a filter for the subjects for answers.
func (c ConnConfig) Answers() string { return cmp.Or(c.InboxPrefix, "_INBOX") + ".>" }
