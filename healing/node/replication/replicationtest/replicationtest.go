// Package replicationtest gives tests a real reconciler of a server's replication, without a cluster.
package replicationtest

import (
	"context"
	"log/slog"

	"resilver/healing/node/replication"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// Reconciler returns a reconciler with [Options].
func Reconciler(server replication.Server, stateDir string) *replication.Reconciler {
	return replication.New(Options(server, stateDir))
}

// Options know of no primary, and assume that the source can send every transaction again. They have no Rejoiner.
func Options(server replication.Server, stateDir string) replication.Options {
	return replication.Options{
		Server:          server,
		Files:           &statedir.Dir{Path: stateDir, Logger: slog.New(slog.DiscardHandler)},
		Primary:         func() *state.PrimaryRecord { return nil },
		ReadBarrier:     func(context.Context) error { return nil },
		View:            func() state.View { return state.View{} },
		PeerState:       func(ctx context.Context, _ string) (model.PeerState, error) { return sourceOf(server.Observe(ctx)) },
		LastObservation: func() state.Observation { return server.Observe(context.Background()) },
		TriggerProbe:    func() {},
		Standing:        func(*state.Observation) replication.Standing { return replication.Standing{} },
		Logger:          slog.New(slog.DiscardHandler),
	}
}

// sourceOf returns a source that has everything that the replica has received.
func sourceOf(replica state.Observation) (source model.PeerState, err error) {
	source.Observation = state.Observation{Reachable: true, Flavor: replica.Flavor}
	if src := replica.Source(); src != nil {
		source.Observation.ServerUUID = src.UUID
	}
	source.Observation.Executed, err = replica.ExecutedAndReceived()
	return source, err
}

// Unused completes a fake server. Calling a method that the fake does not define panics.
type Unused struct{ replication.Server }

// IsStoppingThreads returns false: a fake's threads stop at once.
func (Unused) IsStoppingThreads(context.Context) (bool, error) { return false, nil }

// Replica describes a read-only replica on which exactly these threads run.
func Replica(running replication.Set) state.Observation {
	status := map[bool]state.ThreadStatus{true: {Running: state.ThreadRunning}, false: {Running: state.ThreadStopped}}
	source := state.SourceStatus{Receiver: status[running.Receiver], Applier: status[running.Applier], AutoPosition: true}
	return state.Observation{Reachable: true, ReadOnly: true, Sources: []state.SourceStatus{source}}
}
