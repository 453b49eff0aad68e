// Package rig runs relay as a process, for test/harness, chaos, the oracle and the failover tests. Without a binary the test's
// own executable is relay, so nothing has to be built.
package rig

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/sandbox"
)

// ChildEnv is the variable that tells an executable which child process it is.
const ChildEnv = "RELAY_TEST_CHILD"

// limitsEnv passes [Relay.Limits] to [Main], as JSON.
const limitsEnv = "RELAY_TEST_LIMITS"

// IsRelay reports whether this process was started as relay. Its main function then exits with the code of [Main].
func IsRelay() bool { return os.Getenv(ChildEnv) == "relay" }

// Main runs relay with the arguments and the environment of this process.
func Main() int {
	var set limits.Set
	if err := json.Unmarshal([]byte(cmp.Or(os.Getenv(limitsEnv), "{}")), &set); err != nil {
		panic(err) // Command has written it
	}
	ctx := limits.With(context.Background(), set)
	return app.Main(ctx, append([]string{"relay"}, os.Args[1:]...), os.Stdout, os.Stderr, os.Environ())
}

// Isolate removes the variables that could point a child process at one of the user's own servers.
func Isolate() (err error) {
	for _, pair := range os.Environ() {
		name, _, _ := strings.Cut(pair, "=")
		ours := strings.HasPrefix(name, "RELAY_SANDBOX_") || strings.HasPrefix(name, "RELAY_TEST_")
		for _, prefix := range []string{"PG", "PATRONI", "DCS_", "ETCD", "NATS_", "DATABASE_", "RELAY_"} {
			if strings.HasPrefix(name, prefix) && !ours {
				err = errors.Join(err, os.Unsetenv(name))
			}
		}
	}
	return err
}

// Relay is a binary with its environment.
type Relay struct {
	Path   string // empty: this executable
	Env    []string
	Limits limits.Set // only this executable obeys them
}

// Command describes the process of a command.
func (r Relay) Command(args ...string) sandbox.ProcessConfig {
	env := append([]string{ChildEnv + "=relay"}, r.Env...)
	if r.Path == "" {
		set, _ := json.Marshal(r.Limits) // numbers cannot fail
		env = append(env, limitsEnv+"="+string(set))
	}
	return sandbox.ProcessConfig{Path: r.Path, Args: args, Env: env}
}

// Start starts a command that writes all its output to a log. A file, unlike a pipe, never lags behind the process.
// The process has no [sandbox.Process.Tail].
func (r Relay) Start(ctx context.Context, log *os.File, args ...string) (*sandbox.Process, error) {
	cfg := r.Command(args...)
	cfg.Output = log
	return sandbox.StartProcess(ctx, cfg)
}

// Answer is the outcome of a command.
type Answer struct {
	Code           int
	Stdout, Stderr string
}

// Run runs a command to its end. An exit code other than 0 is no error.
func (r Relay) Run(ctx context.Context, limit time.Duration, args ...string) (Answer, error) {
	var stdout, stderr strings.Builder
	cfg := r.Command(args...)
	cfg.Stdout, cfg.Stderr = &stdout, &stderr
	p, err := sandbox.StartProcess(ctx, cfg)
	if err != nil {
		return Answer{}, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("relay %s does not end", args[0]))
	defer cancel()
	code, err := p.Wait(ctx)
	err = errors.Join(err, p.Close())
	return Answer{code, stdout.String(), stderr.String()}, err
}
