package commands

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
)

// relayOnTerminal runs a command on a pseudoterminal of 80 columns.
func relayOnTerminal(t *testing.T, environ []string, args string) string {
	t.Helper()
	return relayOnColumns(t, 80, environ, args)
}

// relayOnColumns runs a command whose answer and log go to a pseudoterminal of this width, and returns both.
func relayOnColumns(t *testing.T, columns uint16, environ []string, args string) string {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	sandbox.Require(t, err)
	defer screen.Close()
	check(unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0))
	check(unix.IoctlSetWinsize(int(screen.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: columns}))
	number, err := unix.IoctlGetUint32(int(screen.Fd()), unix.TIOCGPTN)
	check(err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_WRONLY|unix.O_NOCTTY, 0)
	check(err)
	shown := make(chan []byte, 1)
	go func() {
		text, _ := io.ReadAll(screen) // a closed terminal ends with an error
		shown <- text
	}()
	code := app.Run(sandbox.Patient(t), strings.Fields("relay "+args), terminal, terminal, environ)
	check(terminal.Close())
	text := strings.ReplaceAll(string(<-shown), "\r\n", "\n")
	if code != exitOK {
		t.Fatalf("relay %s: exit code %d: %s", args, code, text)
	}
	return text
}
