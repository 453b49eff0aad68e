package sandbox

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// waitOutDelay sleeps for d, which must be positive, or fails when the context ends.
//
// It uses a timerfd. Go's own timers wait in epoll, which counts whole milliseconds, so they turn a delay of half a
// millisecond into more than one.
func waitOutDelay(ctx context.Context, d time.Duration) error {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("timerfd_create", err)
	}
	timer := os.NewFile(uintptr(fd), "timerfd")
	defer func() { _ = timer.Close() }()

	expiry := unix.ItimerSpec{Value: unix.NsecToTimespec(d.Nanoseconds())}
	if err := unix.TimerfdSettime(fd, 0, &expiry, nil); err != nil {
		return os.NewSyscallError("timerfd_settime", err)
	}
	stop := context.AfterFunc(ctx, func() { _ = timer.Close() })
	defer stop()

	var expirations [8]byte
	_, err = timer.Read(expirations[:])
	return err
}
