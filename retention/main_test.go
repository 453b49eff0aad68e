package retention_test

import (
	"os"
	"testing"

	"github.com/relay/relay/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Run(m)) }
