package monitor

import (
	"bytes"
	"log/slog"
	"net"
	"strings"
	"testing"
)

// The relay of a second service on the same host would wait for the default port for ever.
func TestTakenDefaultPortNamesTheFlag(t *testing.T) {
	t.Parallel()
	other, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, nil))
	if _, err := OpenPort(t.Context(), other.Addr().String(), false, logger); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(log.String(), `fix="choose another address with --listen`) {
		t.Error(log.String())
	}
}
