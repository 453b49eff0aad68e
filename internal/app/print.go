package app

import (
	"fmt"
	"io"

	"github.com/relay/relay/internal/text/human"
)

// print writes an answer for people to stdout, fitted to the terminal.
func (a *app) print(text string) error {
	_, err := io.WriteString(a.stdout, human.StyleOf(a.stdout, a.reader.env).Flow(text))
	return err
}

func (a *app) printf(format string, args ...any) error { return a.print(fmt.Sprintf(format, args...)) }
