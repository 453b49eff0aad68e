//go:build !linux && !darwin

package sandbox

import "net"

// unacked works only on Linux and macOS. Elsewhere a reset may discard bytes that were written just before.
func unacked(*net.TCPConn) (int, error) { return 0, nil }
