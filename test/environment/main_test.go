package environment

import (
	"os"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func TestMain(m *testing.M) {
	sandbox.MoreServers()
	os.Exit(harness.Run(m))
}
