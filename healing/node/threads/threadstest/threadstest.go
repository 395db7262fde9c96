// Package threadstest gives tests a real owner of the replication threads, without a cluster.
package threadstest

import (
	"context"
	"log/slog"

	"resilver/healing/node/threads"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// Owner returns a threads.Owner, which decides who may stop and start the replication threads, for use in tests. It
// knows of no primary, and assumes that the replication source can send every transaction again.
func Owner(server threads.Server, stateDir string) *threads.Owner {
	return threads.New(threads.Options{
		Server:        server,
		Files:         &statedir.Dir{Path: stateDir, Logger: slog.New(slog.DiscardHandler)},
		Primary:       func() *state.PrimaryRecord { return nil },
		CheckReleased: func(context.Context) error { return nil },
		CheckRefetch:  func(context.Context) error { return nil },
		Logger:        slog.New(slog.DiscardHandler),
	})
}

// Unused completes a fake server. Calling a method that the fake does not define panics.
type Unused struct{ threads.Server }

// Replica describes a read-only replica on which exactly these threads run.
func Replica(running threads.Set) state.Observation {
	status := map[bool]state.ThreadStatus{true: {Running: state.ThreadRunning}, false: {Running: state.ThreadStopped}}
	source := state.SourceStatus{Receiver: status[running.Receiver], Applier: status[running.Applier], AutoPosition: true}
	return state.Observation{Reachable: true, ReadOnly: true, Sources: []state.SourceStatus{source}}
}
