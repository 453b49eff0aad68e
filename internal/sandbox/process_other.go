//go:build !linux

package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
)

// attributes puts a child into a process group of its own. There is no parent death signal here: the next program
// removes what a killed one has left.
func attributes(_ syscall.Signal, credential *syscall.Credential) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Credential: credential}
}

// UsageOf works only on Linux.
func UsageOf(pid int) (Usage, error) {
	return Usage{}, fmt.Errorf("usage of process %d: %w", pid, errors.ErrUnsupported)
}

// frozen reports whether ps shows a process as stopped.
func frozen(ctx context.Context, pid int) (bool, error) {
	state, err := ps(ctx, pid, "state")
	if err != nil {
		return true, errors.Join(err, os.ErrProcessDone)
	}
	return strings.HasPrefix(state, "T"), nil
}

// maxRSSUnit is the unit of Rusage.Maxrss in bytes.
const maxRSSUnit = 1

// commandLine returns the command line of a running process, or "" if it cannot be read.
func commandLine(ctx context.Context, pid int) string {
	text, err := ps(ctx, pid, "command")
	if err != nil {
		return ""
	}
	return text
}

// ps returns one column of a process. It fails if there is no such process.
func ps(ctx context.Context, pid int, column string) (string, error) {
	text, err := exec.CommandContext(ctx, "ps", "-ww", "-o", column+"=", "-p", strconv.Itoa(pid)).Output()
	return strings.TrimSpace(string(text)), err
}
