package pump

import "context"

// task runs work on a goroutine beside the loop that owns the task. The work uses nothing that belongs to the loop, and
// its end wakes the loop.
type task[T any] struct {
	done   chan struct{}
	cancel context.CancelFunc
	value  T
	err    error
}

// startTask runs work on a new goroutine, and calls wake once the task has its result.
func startTask[T any](ctx context.Context, wake func(), work func(context.Context) (T, error)) *task[T] {
	ctx, cancel := context.WithCancel(ctx)
	t := &task[T]{done: make(chan struct{}), cancel: cancel}
	go func() {
		defer cancel()
		t.value, t.err = work(ctx)
		close(t.done)
		wake()
	}()
	return t
}

// ended reports whether value and err may be read.
func (t *task[T]) ended() bool {
	select {
	case <-t.done:
		return true
	default:
		return false
	}
}

// stop cancels the work and waits for its end.
func (t *task[T]) stop() {
	t.cancel()
	<-t.done
}
