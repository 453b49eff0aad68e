package stream

import (
	"os"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

func TestMain(m *testing.M) {
	sandbox.MoreParallel()
	os.Exit(sandbox.Run(m))
}
