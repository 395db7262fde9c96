package mysqld

import (
	"context"

	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
)

// Machine has the processes of the live server, and those that a rebuild runs
// beside it.
type Machine interface {
	// Find identifies the live server's process.
	Find(ctx context.Context, id service.ProcessLocator) (*service.Process, error)
	// FindBooting identifies one that its manager has started and that does not
	// answer yet.
	FindBooting(pid int, datadir, home string) (*service.Process, error)
	OptionFiles(ctx context.Context, p sandbox.CommandLine) ([]string, error)
	// TryWrite has the server's program write in the staging area.
	TryWrite(ctx context.Context, o sandbox.Options) error
	TestStart(ctx context.Context, o sandbox.TestStartOptions) (sandbox.TestStartResult, error)
}

// Host is the machine that this process runs on. Listener is service.ProcessLocator's,
// of the live server.
type Host struct {
	Listener func(context.Context) (int, error)
}

// Find is service.FindProcess.
func (h Host) Find(ctx context.Context, id service.ProcessLocator) (*service.Process, error) {
	id.Listener = h.Listener
	return service.FindProcess(ctx, id)
}

// FindBooting is service.FindBooting.
func (Host) FindBooting(pid int, datadir, home string) (*service.Process, error) {
	return service.FindBooting(pid, datadir, home)
}

// OptionFiles is sandbox.OptionFiles.
func (Host) OptionFiles(ctx context.Context, p sandbox.CommandLine) ([]string, error) {
	return sandbox.OptionFiles(ctx, p)
}

// TryWrite is sandbox.TryWrite.
func (Host) TryWrite(ctx context.Context, o sandbox.Options) error { return sandbox.TryWrite(ctx, o) }

// TestStart is sandbox.TestStart.
func (Host) TestStart(ctx context.Context, o sandbox.TestStartOptions) (sandbox.TestStartResult, error) {
	return sandbox.TestStart(ctx, o)
}
