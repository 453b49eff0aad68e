package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/relay/relay/internal/sandbox"
)

// figure is a number that may be unknown. JSON then has null.
type figure float64

func unknown() figure { return figure(math.NaN()) }

func (f figure) known() bool { return !math.IsNaN(float64(f)) && !math.IsInf(float64(f), 0) }

// MarshalJSON rounds to three decimal places.
func (f figure) MarshalJSON() ([]byte, error) {
	if !f.known() {
		return []byte("null"), nil
	}
	return json.Marshal(math.Round(float64(f)*1000) / 1000)
}

// spent is the time in seconds for which a process has run, and has waited for a processor.
type spent struct{ cpu, queued figure }

// spentBy prefers the scheduler's statistics, which count nanoseconds: ticks of 10 ms are too coarse for an idle relay.
func spentBy(pid int) (s spent) {
	paths, _ := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/task/*/schedstat") // the pattern is valid
	for _, path := range paths {
		text, _ := os.ReadFile(path) // the thread may have just ended
		var cpu, queued figure
		_, _ = fmt.Sscan(string(text), &cpu, &queued)
		s = spent{s.cpu + cpu/1e9, s.queued + queued/1e9}
	}
	if s.cpu > 0 {
		return s
	}
	u, err := sandbox.UsageOf(pid)
	if err != nil {
		return unmeasured()
	}
	return spent{figure(u.CPU.Seconds()), unknown()}
}

// familyCPU returns the seconds for which a process and its children have run, those that have ended included. It is unknown
// without /proc.
func familyCPU(parent int) figure {
	for {
		_, ended := statOf(parent)
		seconds := spentBy(parent).cpu + ended
		paths, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
		for _, path := range paths {
			pid, _ := strconv.Atoi(filepath.Base(path))
			if of, _ := statOf(pid); of == parent {
				seconds += spentBy(pid).cpu
			}
		}
		if _, now := statOf(parent); !ended.known() || now == ended && seconds.known() { // else a child has ended meanwhile
			return seconds
		}
	}
}

// statOf returns a process's parent, and the CPU seconds of its children that have ended.
func statOf(pid int) (parent int, ended figure) {
	const ppid, cutime, cstime, ticks = 4 - 3, 16 - 3, 17 - 3, 100 // proc(5) numbers the field after the name 3
	text, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat") // the process may have just ended
	fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
	var user, system figure
	if len(fields) <= cstime {
		return 0, unknown()
	}
	_, _ = fmt.Sscan(fields[ppid]+" "+fields[cutime]+" "+fields[cstime], &parent, &user, &system)
	return parent, (user + system) / ticks
}

func unmeasured() spent { return spent{unknown(), unknown()} }

func mebibytes(n int64) figure { return figure(n) / (1 << 20) }

// temporaryMB returns the size of the files that a process holds open after it has unlinked them, as relay does with those of its
// sorts. It is unknown without /proc.
func temporaryMB(pid int) (mb figure) {
	paths, _ := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/fd/*") // the pattern is valid
	if paths == nil {
		return unknown()
	}
	for _, path := range paths {
		target, _ := os.Readlink(path) // the file may have just been closed
		if info, err := os.Stat(path); err == nil && strings.HasSuffix(target, " (deleted)") {
			mb += figure(info.Size()) / 1e6
		}
	}
	return mb
}

// loadAverage returns the machine's for the last minute. It is unknown without /proc.
func loadAverage() figure {
	load := unknown()
	text, _ := os.ReadFile("/proc/loadavg")
	_, _ = fmt.Sscan(string(text), &load)
	return load
}
