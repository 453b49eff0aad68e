package sandbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// attributes puts a child into a process group of its own: Ctrl-C in a terminal then reaches only the parent, which
// cleans up. The kernel sends the signal death to the child when the thread that started the child ends.
func attributes(death syscall.Signal, credential *syscall.Credential) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: death, Credential: credential}
}

// clockTick is the unit of the times in /proc. USER_HZ is 100 on every architecture that Go supports.
const clockTick = 10 * time.Millisecond

// UsageOf returns what a running process has used so far. It works for any process of this machine.
func UsageOf(pid int) (Usage, error) {
	dir := "/proc/" + strconv.Itoa(pid)
	stat, err := os.ReadFile(dir + "/stat")
	if err != nil {
		return Usage{}, fmt.Errorf("usage of process %d: %w", pid, err)
	}
	status, err := os.ReadFile(dir + "/status")
	if err != nil {
		return Usage{}, fmt.Errorf("usage of process %d: %w", pid, err)
	}
	u, err := parseUsage(string(stat), string(status))
	if err != nil {
		return Usage{}, fmt.Errorf("usage of process %d: %w", pid, err)
	}
	return u, nil
}

// frozen reports whether all threads of a process are stopped.
func frozen(_ context.Context, pid int) (bool, error) {
	paths, err := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/task/*/stat")
	if err != nil || len(paths) == 0 {
		return true, errors.Join(err, os.ErrProcessDone)
	}
	for _, path := range paths {
		stat, err := os.ReadFile(path)
		if err != nil {
			return false, err // the thread has just ended
		}
		if end := bytes.LastIndexByte(stat, ')'); !bytes.HasPrefix(stat[end+1:], []byte(" T")) {
			return false, nil
		}
	}
	return true, nil
}

// parseUsage parses /proc/<pid>/stat and /proc/<pid>/status.
func parseUsage(stat, status string) (Usage, error) {
	// The second field is the program's name in parentheses. The name can contain blanks and parentheses.
	end := strings.LastIndexByte(stat, ')')
	fields := strings.Fields(stat[end+1:])
	const user, system = 14 - 3, 15 - 3 // proc(5) counts from 1, and field 3 is the first one after the name
	if end < 0 || len(fields) <= system {
		return Usage{}, errors.New("unexpected content of /proc/<pid>/stat")
	}
	var u Usage
	for _, i := range []int{user, system} {
		ticks, err := strconv.ParseInt(fields[i], 10, 64)
		if err != nil {
			return Usage{}, err
		}
		u.CPU += time.Duration(ticks) * clockTick
	}
	for line := range strings.Lines(status) {
		name, value, _ := strings.Cut(line, ":")
		if name != "VmRSS" && name != "VmHWM" {
			continue
		}
		kib, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(value), " kB"), 10, 64)
		if err != nil {
			return Usage{}, err
		}
		if name == "VmRSS" {
			u.RSSBytes = kib << 10
		} else {
			u.PeakRSSBytes = kib << 10
		}
	}
	return u, nil
}

// maxRSSUnit is the unit of Rusage.Maxrss in bytes.
const maxRSSUnit = 1 << 10

// commandLine returns the command line of a running process, or "" if it cannot be read.
func commandLine(_ context.Context, pid int) string {
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cmdline")
	if err != nil {
		return ""
	}
	return string(bytes.ReplaceAll(text, []byte{0}, []byte{' '}))
}
