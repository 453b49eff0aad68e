package main

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

func TestConsumers(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	var out strings.Builder
	args := strings.Fields("chaos --consumers --seconds 4 --rate 40 --every 1s --seed 1 --logs " + t.TempDir())
	if code := command(t.Context(), args, &out, &out); code != 0 {
		t.Errorf("exit code %d:\n%s", code, &out)
	}
}
