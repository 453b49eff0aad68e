package sandbox

import (
	"net"

	"golang.org/x/sys/unix"
)

// unacked returns the number of written bytes that the peer has not taken yet. A reset would discard them.
func unacked(conn *net.TCPConn) (int, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, err
	}
	var n int
	var optionErr error
	err = raw.Control(func(fd uintptr) { n, optionErr = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_NWRITE) })
	if err != nil {
		return 0, err
	}
	return n, optionErr
}
