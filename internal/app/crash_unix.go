//go:build unix

package app

import "syscall"

// forbidCoreDump keeps passwords and payloads off the disk.
func forbidCoreDump() {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_CORE, &limit) == nil {
		limit.Cur = 0
		_ = syscall.Setrlimit(syscall.RLIMIT_CORE, &limit) // the systemd unit forbids the call, and sets the limit itself
	}
}
