package pump

import (
	"os"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m)) }
