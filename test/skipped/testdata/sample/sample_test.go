package sample

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

func TestPasses(t *testing.T) { t.Log("a line of its log") }

func TestLong(t *testing.T) { sandbox.Long(t) }

func TestRaced(t *testing.T) { sandbox.Raced(t) }

func TestFull(t *testing.T) { sandbox.Full(t) }

func TestSilent(t *testing.T) { t.SkipNow() }

func TestShells(t *testing.T) {
	for _, shell := range []string{"zsh", "fish"} {
		t.Run(shell, func(t *testing.T) {
			t.Log("a line of its log")
			t.Parallel()
			t.Skip("there is no shell\nand a second line")
		})
	}
}
