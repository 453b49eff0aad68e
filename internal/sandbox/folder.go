package sandbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// folderPrefix begins the name of every folder: relay-sandbox-<pid of the owner>-<random>.
const folderPrefix = "relay-sandbox-"

// maxFolderBase limits the length of the parent's path, because the path of a Unix socket must be shorter than 104
// bytes on macOS and 108 on Linux.
const maxFolderBase = 50

const lockFile = "owner.lock"

// folder is a temporary folder of this process. The process holds the folder's lock as long as the folder exists. The
// lock tells processes that cannot see our pid (in another container with the same /tmp) that the folder is in use.
type folder struct {
	path string
	lock *os.File
}

// folderBase returns the parent of new folders. Tests keep their servers in memory if there is ample room, unless TMPDIR is set.
func folderBase() string {
	const memory, ample, writable = "/dev/shm", 6 << 30, 2
	var fs syscall.Statfs_t
	if onlyTests() && os.Getenv("TMPDIR") == "" && syscall.Access(memory, writable) == nil &&
		syscall.Statfs(memory, &fs) == nil && float64(fs.Bavail)*float64(fs.Bsize) >= ample {
		return memory
	}
	return os.TempDir()
}

// newFolder makes a folder that acc can enter. Before that it removes the folders of dead processes.
func newFolder(ctx context.Context, acc account, log *slog.Logger) (*folder, error) {
	base := folderBase()
	if len(base) > maxFolderBase {
		base = "/tmp"
	}
	base, err := acc.reachable(base, "/tmp")
	if err != nil {
		return nil, err
	}
	return newFolderIn(ctx, base, log)
}

// newFolderIn is [newFolder] with a given parent.
func newFolderIn(ctx context.Context, base string, log *slog.Logger) (*folder, error) {
	sweep(ctx, base, log)

	path, err := os.MkdirTemp(base, folderPrefix+strconv.Itoa(os.Getpid())+"-")
	if err != nil {
		return nil, fmt.Errorf("make a folder: %w", err)
	}
	f := &folder{path: path}
	if err := f.open(); err != nil {
		return nil, errors.Join(err, os.RemoveAll(path))
	}
	return f, nil
}

func (f *folder) open() error {
	if err := os.Chmod(f.path, 0o755); err != nil { // MkdirTemp has set 0700
		return err
	}
	lock, err := tryLock(filepath.Join(f.path, lockFile))
	if err != nil {
		return fmt.Errorf("lock %s: %w", f.path, err)
	}
	f.lock = lock
	return nil
}

// join returns the path of a file in the folder.
func (f *folder) join(name string) string { return filepath.Join(f.path, name) }

// remove deletes the folder with its content. After an error it can be called again.
func (f *folder) remove() error {
	if err := os.RemoveAll(f.path); err != nil {
		return err
	}
	return f.lock.Close()
}

// copyFolder copies a folder with its owners and permissions.
func copyFolder(ctx context.Context, from, to string) error {
	if out, err := exec.CommandContext(ctx, "cp", "-Rp", from, to).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, strings.TrimSpace(string(out)))
	}
	return nil
}

// sweep removes the folders in base whose owner is dead. A folder that it cannot remove is left for the next call.
func sweep(ctx context.Context, base string, log *slog.Logger) {
	paths, err := filepath.Glob(filepath.Join(base, folderPrefix+"*"))
	if err != nil {
		return
	}
	for _, path := range paths {
		if !abandoned(path) {
			continue
		}
		err := endServer(ctx, filepath.Join(path, dataFolder))
		if err == nil {
			err = os.RemoveAll(path)
		}
		if err != nil {
			log.WarnContext(ctx, "remove the leftovers of a sandbox", "folder", path, "err", err)
			continue
		}
		log.InfoContext(ctx, "removed the leftovers of a sandbox", "folder", path)
	}
}

// abandoned reports whether path is a folder of this package whose owner is dead.
func abandoned(path string) bool {
	info, err := os.Lstat(path)
	if err != nil || !info.IsDir() {
		return false
	}
	if st, ok := info.Sys().(*syscall.Stat_t); !ok || int(st.Uid) != os.Geteuid() {
		return false
	}
	text, _, found := strings.Cut(strings.TrimPrefix(filepath.Base(path), folderPrefix), "-")
	pid, err := strconv.Atoi(text)
	if !found || err != nil || alive(pid) {
		return false
	}
	lock, err := tryLock(filepath.Join(path, lockFile))
	if err != nil {
		return false
	}
	_ = lock.Close()
	return true
}

// endServer ends a PostgreSQL that still runs on the data folder.
func endServer(ctx context.Context, data string) error {
	text, err := os.ReadFile(filepath.Join(data, "postmaster.pid"))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	line, _, _ := strings.Cut(string(text), "\n")
	pid, err := strconv.Atoi(line)
	if err != nil || !strings.Contains(commandLine(ctx, pid), data) {
		return nil // no pid, or the pid of another program by now
	}
	for _, sig := range []syscall.Signal{syscall.SIGQUIT, syscall.SIGKILL} {
		if err := syscall.Kill(pid, sig); err != nil {
			return ignoreGone(err)
		}
		err = poll(ctx, 5*time.Second, func() (bool, error) { return !alive(pid), nil })
		if err == nil {
			return nil
		}
	}
	return fmt.Errorf("end PostgreSQL with pid %d: %w", pid, err)
}

func ignoreGone(err error) error {
	if errors.Is(err, syscall.ESRCH) {
		return nil
	}
	return err
}

// alive reports whether a process with this pid exists, of any user.
func alive(pid int) bool {
	return pid > 0 && !errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
}

// tryLock takes an exclusive lock on the file. It fails with EWOULDBLOCK while another process holds the lock. The lock
// is free again when the file is closed or the process ends.
func tryLock(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
