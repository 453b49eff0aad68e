package main

import (
	"os"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m)) }

// The test that users copy gets nothing from this repository but the two variables that it documents.
func TestTheCopyableTestPasses(t *testing.T) {
	t.Setenv("TEST_DATABASE_URL", sandbox.PG(t).URL("postgres"))
	t.Setenv("TEST_NATS_URL", sandbox.JetStream(t).URL())
	TestAnItemIsPaidOnce(t)
}
