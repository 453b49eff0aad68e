package commands

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/test/harness"
)

func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "relay" { // a shell of TestCompletion asks for candidates
		code := app.Main(context.Background(), os.Args, os.Stdout, os.Stderr, os.Environ())
		os.Exit(code) //nolint:forbidigo // it is relay's own main
	}
	os.Exit(harness.Run(m))
}
