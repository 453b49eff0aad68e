package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"time"
)

// ProcessConfig configures a child process.
type ProcessConfig struct {
	Path string   // the program; empty: this executable
	Args []string // without the program's name
	Env  []string // added to the environment of this process
	Dir  string   // working folder; empty: that of this process

	Stdout io.Writer // receives the standard output; may be nil. See also [Process.Tail]
	Stderr io.Writer // receives the standard error; may be nil. See also [Process.Tail]
	Output *os.File  // instead receives both directly; there is no tail then

	// HoldStdin gives the child a standard input that stays open until this process ends. Otherwise the
	// child reads an end of file at once.
	HoldStdin bool

	onlyEnv    bool                // Env is the whole environment
	death      syscall.Signal      // sent by the kernel when this process ends (Linux); 0: SIGKILL
	credential *syscall.Credential // nil: the user of this process
}

// Process is a child process. On Linux it ends together with this process, even when this process is killed.
// It is safe for concurrent use.
type Process struct {
	cmd  *exec.Cmd
	tail tail
	done chan struct{} // closed when the process has ended and cmd.ProcessState is set
}

// Usage is the CPU time and the memory that a process has used.
type Usage struct {
	CPU          time.Duration // user and system time
	RSSBytes     int64         // resident memory now; 0 after the end of the process
	PeakRSSBytes int64         // the highest resident memory so far
}

// outputDelay bounds the wait for the output after a child's end: its own children may still hold the pipe open.
const outputDelay = 2 * time.Second

// freezeLimit bounds the wait until all threads of a process are stopped.
const freezeLimit = 5 * time.Second

// StartProcess runs a program. The end of ctx does not end the program: call Close.
func StartProcess(ctx context.Context, cfg ProcessConfig) (*Process, error) {
	path := cfg.Path
	if path == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, fmt.Errorf("find this executable: %w", err)
		}
		path = self
	}
	if cfg.death == 0 {
		cfg.death = syscall.SIGKILL
	}

	p := &Process{done: make(chan struct{})}
	p.cmd = exec.CommandContext(context.WithoutCancel(ctx), path, cfg.Args...)
	p.cmd.Dir = cfg.Dir
	p.cmd.Env = cfg.Env
	if !cfg.onlyEnv {
		p.cmd.Env = append(os.Environ(), cfg.Env...)
	}
	p.cmd.WaitDelay = outputDelay
	p.cmd.SysProcAttr = attributes(cfg.death, cfg.credential)
	if cfg.Output != nil {
		p.cmd.Stdout, p.cmd.Stderr = cfg.Output, cfg.Output
	} else {
		p.cmd.Stdout, p.cmd.Stderr = p.tail.and(cfg.Stdout), p.tail.and(cfg.Stderr)
	}
	if cfg.HoldStdin {
		if _, err := p.cmd.StdinPipe(); err != nil { // cmd keeps the pipe open
			return nil, fmt.Errorf("run %s: %w", path, err)
		}
	}

	started := make(chan error)
	go p.run(started)
	if err := <-started; err != nil {
		return nil, fmt.Errorf("run %s: %w", path, err)
	}
	return p, nil
}

// run starts the process and waits for its end, both on the same thread. The kernel sends the parent
// death signal when the thread that started the child ends, so this thread must live as long as the
// child. Close waits for this goroutine.
func (p *Process) run(started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := p.cmd.Start(); err != nil {
		started <- err
		return
	}
	started <- nil
	_ = p.cmd.Wait() // cmd.ProcessState has the exit code
	close(p.done)
}

// PID returns the process id, also after the process has ended.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done is closed when the process has ended.
func (p *Process) Done() <-chan struct{} { return p.done }

// Running reports whether the process still runs.
func (p *Process) Running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Wait waits for the end of the process and returns its exit code, or 128 plus the signal's number if a signal ended
// it, like a shell. The only possible error is the end of ctx.
func (p *Process) Wait(ctx context.Context) (int, error) {
	select {
	case <-p.done:
	case <-ctx.Done():
		return 0, fmt.Errorf("wait for process %d: %w", p.PID(), context.Cause(ctx))
	}
	if ws, ok := p.cmd.ProcessState.Sys().(syscall.WaitStatus); ok && ws.Signaled() {
		return 128 + int(ws.Signal()), nil
	}
	return p.cmd.ProcessState.ExitCode(), nil
}

// Signal sends a signal. It returns os.ErrProcessDone when the process has ended.
func (p *Process) Signal(sig os.Signal) error { return p.cmd.Process.Signal(sig) }

// Freeze stops the process with SIGSTOP, and waits until it is stopped: a busy process still
// runs for a moment after the signal. Thaw lets it continue.
func (p *Process) Freeze(ctx context.Context) error {
	err := p.Signal(syscall.SIGSTOP)
	if err == nil {
		err = poll(ctx, freezeLimit, func() (bool, error) { return frozen(ctx, p.PID()) })
	}
	if err != nil {
		return fmt.Errorf("freeze process %d: %w", p.PID(), err)
	}
	return nil
}

// Thaw ends a Freeze.
func (p *Process) Thaw() error { return p.Signal(syscall.SIGCONT) }

// Kill ends the process with SIGKILL and waits for its end. A process that has ended already is no error.
func (p *Process) Kill() error {
	if err := p.Signal(syscall.SIGKILL); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill process %d: %w", p.PID(), err)
	}
	<-p.done
	return nil
}

// Close kills the process if it still runs. It can be called more than once.
func (p *Process) Close() error { return p.Kill() }

// Tail returns the end of the process' output, standard output and standard error together.
func (p *Process) Tail() string { return p.tail.String() }

// Usage returns what the process has used so far, or until its end.
func (p *Process) Usage() (Usage, error) {
	if p.Running() {
		u, err := UsageOf(p.PID())
		if err == nil || p.Running() {
			return u, err
		}
	}
	st := p.cmd.ProcessState
	u := Usage{CPU: st.UserTime() + st.SystemTime()}
	if ru, ok := st.SysUsage().(*syscall.Rusage); ok {
		u.PeakRSSBytes = ru.Maxrss * maxRSSUnit
	}
	return u, nil
}

const tailBytes = 64 << 10

// tail is a writer that keeps the last tailBytes bytes. It is safe for concurrent use.
type tail struct {
	mu  sync.Mutex
	buf []byte
}

func (t *tail) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = append(t.buf, b...)
	if over := len(t.buf) - tailBytes; over > 0 {
		t.buf = append(t.buf[:0], t.buf[over:]...)
	}
	return len(b), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.buf)
}

// and returns a writer to both t and w, or to t alone if w is nil.
func (t *tail) and(w io.Writer) io.Writer {
	if w == nil {
		return t
	}
	return io.MultiWriter(t, w)
}
