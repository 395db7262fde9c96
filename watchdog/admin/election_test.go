package admin

import (
	"context"
	"path/filepath"
	"sync/atomic"
	"testing"
)

func TestSafetyChecksWaitForAnElectionAndStatusDoesNot(t *testing.T) {
	var waits atomic.Int32
	socket := filepath.Join(tempDir(t), "s")
	startServer(t, Options{Socket: socket, Daemon: &fakeDaemon{}, AwaitElection: func(context.Context) { waits.Add(1) }})
	client := dialServer(t, socket)

	if _, err := client.Status(t.Context()); err != nil || waits.Load() != 0 {
		t.Errorf("status: %d waits, error %v; want none", waits.Load(), err)
	}
	if _, err := client.Rebuild(t.Context(), RebuildRequest{}); err != nil || waits.Load() != 1 {
		t.Errorf("rebuild: %d waits, error %v; want one wait", waits.Load(), err)
	}
}
