// Command skipped lists the tests that were skipped for want of something, under their reasons. .ci/run ends with this
// list, because a run that passes would otherwise hide what it has not tested.
//
//	go test -json ./... | go run ./test/skipped
//
// It leaves out the tests that a marker of internal/sandbox has kept for another run.
package main

import (
	"fmt"
	"os"
)

func main() {
	skips, err := read(os.Stdin)
	if err != nil {
		fmt.Fprintln(os.Stderr, "want the output of go test -json:", err)
		os.Exit(1)
	}
	if _, err := os.Stdout.WriteString(skips.String()); err != nil {
		os.Exit(1)
	}
}
