package compose_test

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/creack/pty"

	"github.com/relay/relay/internal/sandbox"
)

// terminal is a command line that runs on a pseudoterminal, as it does for a reader of the manual.
type terminal struct {
	line     string
	keyboard io.Writer
	screen   string        // the file with everything that the command has printed
	ended    chan struct{} // closed when the screen is complete
	wait     func() error  // returns the result of the command
}

// paste starts a command line in a shell.
func (s stack) paste(t *testing.T, line string) *terminal {
	t.Helper()
	screen, err := os.Create(filepath.Join(t.TempDir(), "screen"))
	if err != nil {
		t.Fatal(err)
	}
	cmd := s.command(t, "sh", "-c", "exec "+line)
	device, err := pty.StartWithSize(cmd, &pty.Winsize{Rows: 50, Cols: 200})
	if err != nil {
		t.Fatal(err)
	}
	term := &terminal{line: line, keyboard: device, screen: screen.Name(), ended: make(chan struct{})}
	go func() {
		defer close(term.ended)
		defer screen.Close()
		_, _ = io.Copy(screen, device) // a closed terminal ends with an error
	}()
	term.wait = sync.OnceValue(func() error {
		defer device.Close()
		<-term.ended
		return cmd.Wait()
	})
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it still runs only if the test has failed
		_ = term.wait()
	})
	return term
}

// text returns the end of the output. A build redraws its progress thousands of times.
func (term *terminal) text(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(term.screen)
	if err != nil {
		t.Fatal(err)
	}
	return string(text[max(0, len(text)-8<<10):])
}

// shows waits until the command has printed a text.
func (term *terminal) shows(t *testing.T, want string) {
	t.Helper()
	sandbox.WaitFor(t, sandbox.Patience, term.line+" prints "+want, func() (bool, error) {
		select {
		case <-term.ended:
			if text := term.text(t); !strings.Contains(text, want) {
				t.Fatalf("%s ends without %q:\n%s", term.line, want, text)
			}
			return true, nil
		default:
			return strings.Contains(term.text(t), want), nil
		}
	})
}

func (term *terminal) press(t *testing.T, keys string) {
	t.Helper()
	if _, err := io.WriteString(term.keyboard, keys); err != nil {
		t.Fatal(err)
	}
}

// succeeds waits until the command has exited with 0.
func (term *terminal) succeeds(t *testing.T) {
	t.Helper()
	if err := term.wait(); err != nil {
		t.Fatalf("%s: %v\n%s", term.line, err, term.text(t))
	}
}
