package app

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
)

var errDeclined = errors.New("nothing was changed")

// answerTime bounds the question: meanwhile the snapshot of the comparison keeps VACUUM from removing rows, and no
// other repair can run.
const answerTime = 2 * time.Minute

// confirm asks on the terminal whether to carry out the plan that was shown. It returns false only with an error, which
// is errDeclined for any answer but yes, or for none.
func (a *app) confirm(ctx context.Context) (bool, error) {
	if !a.ownsProcess || !term.IsTerminal(int(os.Stdin.Fd())) {
		return false, &finding.Error{Err: errors.New("there is nobody to ask, so nothing was changed"), Fix: "add --yes"}
	}
	discardInput(int(os.Stdin.Fd()))
	_, _ = io.WriteString(a.stderr, "Do this? [y/N] ")
	answers := make(chan string, 1)
	go func() {
		answer, _ := bufio.NewReader(os.Stdin).ReadString('\n') // without an answer: no
		answers <- strings.ToLower(strings.TrimSpace(answer))
	}()
	select {
	case answer := <-answers:
		if answer == "y" || answer == "yes" {
			return true, nil
		}
	case <-ctx.Done(): // the process ends, and with it the question
		_, _ = io.WriteString(a.stderr, "\n")
	case <-time.After(answerTime):
		_, _ = io.WriteString(a.stderr, "\nno answer for "+human.Span(answerTime)+"\n")
	}
	return false, errDeclined
}
