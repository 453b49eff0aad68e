package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/slot"
)

const (
	renewAfter     = 5 * time.Minute  // the old password serves while the command runs, or fails
	expireAfter    = 10 * time.Minute // a token of RDS lasts 15
	rerunAfter     = 2 * time.Second  // the least pause between two runs
	commandTimeout = 30 * time.Second
	maxOutput      = 64 << 10
)

// PasswordCommand returns a hook for Config.BeforeConnect that takes the password from a command's output. It is cached
// for each host, until it is old or the server refuses it. The command must not be blank.
func PasswordCommand(command string) func(context.Context, *pgx.ConnConfig) error {
	return (&passwords{command: command, now: time.Now, cache: map[login]*password{}}).set
}

// passwords caches the output of a password command for each login.
type passwords struct {
	command string
	now     func() time.Time

	mu    sync.Mutex
	cache map[login]*password
}

type login struct {
	address
	user, database string
}

// password is the cached password of one login. The mutex of passwords guards it.
type password struct {
	value   string
	issued  time.Time     // when the command gave value; zero before that, and once the server has refused it
	ran     time.Time     // the end of the last run
	err     error         // of that run
	running chan struct{} // closed at the end of the present run; nil if there is none
}

// set is the hook for Config.BeforeConnect: it puts the command's output, which may be cached, into config.Password. It
// also watches the connection's errors, so that a refused password expires at once.
func (p *passwords) set(ctx context.Context, config *pgx.ConnConfig) error {
	l := login{address{config.Host, config.Port}, config.User, config.Database}
	value, err := p.get(ctx, l)
	if err != nil {
		return &finding.Error{
			Code: finding.LoginRefused, Err: err, Text: "--database-password-command: " + err.Error(),
			Fix: "the command must print the password on one line and exit with 0, within the URL's connect_timeout (default 5 s)",
		}
	}
	config.Password = value
	next := config.OnPgError
	config.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
		if slot.IsRefused(err) {
			p.refused(l, value)
		}
		return next(conn, err)
	}
	return nil
}

func (p *passwords) refused(l login, value string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.cache[l]; c.value == value {
		c.issued = time.Time{}
	}
}

// get returns the password of a login. From renewAfter on, it runs the command in the background and still returns the
// cached one. It waits for the command only if the password has expired, was refused, or has never been fetched.
func (p *passwords) get(ctx context.Context, l login) (string, error) {
	p.mu.Lock()
	cached := p.cache[l]
	now := p.now()
	if cached == nil {
		cached = &password{}
		p.cache[l] = cached
	}
	if cached.renewalDue(now) {
		cached.running = make(chan struct{})
		go p.renew(context.WithoutCancel(ctx), l, cached) // others share the run, so it outlasts a caller that gives up
	}
	value := cached.value
	valid := cached.age(now) < expireAfter
	running := cached.running
	p.mu.Unlock()
	if valid {
		return value, nil
	}
	return p.await(ctx, cached, running)
}

// await waits until running, which is nil if the command does not run, is closed. It returns the cached password, and
// the error of the command's last run.
func (p *passwords) await(ctx context.Context, cached *password, running <-chan struct{}) (string, error) {
	if running != nil {
		select {
		case <-running:
		case <-ctx.Done():
			return "", fmt.Errorf("still running: %w", ctx.Err())
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return cached.value, cached.err
}

// age is beyond all limits for a password that has never been fetched, or was refused.
func (p *password) age(now time.Time) time.Duration { return now.Sub(p.issued) }

// renewalDue reports whether the command must be started: the password is old, and no run is under way or just over.
func (p *password) renewalDue(now time.Time) bool {
	return p.running == nil && p.age(now) >= renewAfter && now.Sub(p.ran) >= rerunAfter
}

// renew runs the command, caches its result, and wakes the callers of get that wait for it. After a failure the old
// password stays.
func (p *passwords) renew(ctx context.Context, l login, cached *password) {
	value, err := runPasswordCommand(ctx, p.command, l)
	p.mu.Lock()
	defer p.mu.Unlock()
	cached.ran = p.now()
	cached.err = err
	if err == nil {
		cached.value = value
		cached.issued = cached.ran
	}
	close(cached.running)
	cached.running = nil
}

// runPasswordCommand runs the command with the login in PGHOST, PGPORT, PGUSER and PGDATABASE, and returns the one line
// that it prints. An error never quotes the standard output, which may be a password.
func runPasswordCommand(ctx context.Context, command string, l login) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	args := commandLine(command)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = append(os.Environ(), "PGHOST="+l.host, "PGPORT="+strconv.Itoa(int(l.port)), "PGUSER="+l.user, "PGDATABASE="+l.database)
	var stdout, stderr head // each keeps at most maxOutput bytes
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.WaitDelay = 5 * time.Second
	if err := cmd.Run(); err != nil {
		if said := strings.Join(strings.Fields(string(stderr)), " "); said != "" {
			err = fmt.Errorf("%w: %.500s", err, said)
		}
		return "", err
	}
	return passwordIn(stdout)
}

// commandLine returns the program and the arguments for a command. The image has no shell, so only shell syntax, or a
// variable's assignment before the command, makes it use one.
func commandLine(command string) []string {
	words := strings.Fields(command)
	if strings.ContainsAny(command, "|&;<>()$`\\\"'*?[#~\n") || strings.Contains(words[0], "=") {
		return []string{"sh", "-c", command}
	}
	return words
}

// passwordIn returns the one line that the command has printed, without its line end.
func passwordIn(stdout head) (string, error) {
	switch value := strings.TrimRight(string(stdout), "\r\n"); {
	case value == "":
		return "", errors.New("it printed nothing")
	case len(stdout) == maxOutput:
		return "", errors.New("its output is too long for a password")
	case strings.ContainsAny(value, "\n\x00"):
		return "", errors.New("its output is not one line of text")
	default:
		return value, nil
	}
}

// head keeps the first maxOutput bytes that are written to it.
type head []byte

func (h *head) Write(b []byte) (int, error) {
	*h = append(*h, b[:min(len(b), maxOutput-len(*h))]...)
	return len(b), nil
}
