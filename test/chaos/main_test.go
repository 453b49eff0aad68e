package main

import (
	"os"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// TestMain is a relay, or a server, in the child processes that chaos starts of this executable.
func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	sandbox.Main()
	if os.Getenv(childEnv) != "" {
		return program(os.Args, os.Stdout, os.Stderr)
	}
	return sandbox.Run(m)
}
