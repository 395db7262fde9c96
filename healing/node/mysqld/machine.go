package mysqld

import (
	"context"

	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
)

// Machine finds the live server's process, and runs the temporary mysqld processes that a rebuild needs.
type Machine interface {
	// Find identifies the live server's process.
	Find(ctx context.Context, locator service.ProcessLocator) (*service.Process, error)
	// FindBooting identifies a process that the service manager has started, and that does not answer queries yet.
	FindBooting(pid int, datadir, dataHome string) (*service.Process, error)
	// OptionFiles returns the options that mysqld would read from its option files.
	OptionFiles(ctx context.Context, command sandbox.CommandLine) ([]string, error)
	// TryWrite tests that the mysqld binary is allowed to write in the staging area.
	TryWrite(ctx context.Context, opts sandbox.Options) error
	// TestStart validates a clone by starting a temporary mysqld on it.
	TestStart(ctx context.Context, opts sandbox.TestStartOptions) (sandbox.TestStartResult, error)
}

// Host is the real Machine, on which this process runs.
type Host struct {
	// Listener is the live server's [service.ProcessLocator.Listener].
	Listener func(context.Context) (int, error)
}

// Find identifies the running mysqld's process, using h.Listener to learn which process listens on its socket; see
// [service.FindProcess].
func (h Host) Find(ctx context.Context, locator service.ProcessLocator) (*service.Process, error) {
	locator.Listener = h.Listener
	return service.FindProcess(ctx, locator)
}

// FindBooting returns a handle for process pid, a mysqld that is still starting. It first checks that the process runs
// on datadir. dataHome is the directory of the system tablespace. See [service.FindBooting].
func (Host) FindBooting(pid int, datadir, dataHome string) (*service.Process, error) {
	return service.FindBooting(pid, datadir, dataHome)
}

// OptionFiles returns the options that mysqld would read from its option files; see [sandbox.ReadOptionFiles].
func (Host) OptionFiles(ctx context.Context, command sandbox.CommandLine) ([]string, error) {
	return sandbox.ReadOptionFiles(ctx, command)
}

// TryWrite checks that mysqld can write to the directory in which clones are prepared. An AppArmor or SELinux profile
// may forbid that; see [sandbox.TryWrite].
func (Host) TryWrite(ctx context.Context, opts sandbox.Options) error {
	return sandbox.TryWrite(ctx, opts)
}

// TestStart validates a clone by starting a temporary mysqld on it, and prepares it to become the live datadir; see
// [sandbox.TestStart].
func (Host) TestStart(ctx context.Context, opts sandbox.TestStartOptions) (sandbox.TestStartResult, error) {
	return sandbox.TestStart(ctx, opts)
}
