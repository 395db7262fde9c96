package mysqld

import (
	"context"
	"log/slog"

	"resilver/healing/node/service"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// Instance is this node's server, running or dead.
type Instance struct {
	StateDir       string
	Socket         string // its unix socket
	Server         Server
	Machine        Machine
	Service        service.Service // its manager
	LastSeenReader LastSeenReader  // what is known of it once it is dead
	Logger         *slog.Logger
	// ReadOnlyStart is shared by all copies of this Instance. It may be nil if there is only one caller.
	ReadOnlyStart *ReadOnlyStart
}

// Identify finds the live server's process beyond doubt.
func (m *Instance) Identify(ctx context.Context, obs state.Observation, pidFile string, paths map[string]string) (*service.Process, error) {
	return m.Machine.Find(ctx, service.ProcessLocator{Datadir: obs.Datadir, Home: service.DataHomeDir(obs.Datadir, paths), Socket: m.Socket, PIDFile: pidFile})
}

// Find identifies the live server's process, with the pid file that the server
// names.
func (m *Instance) Find(ctx context.Context, obs state.Observation) (*service.Process, error) {
	paths, err := m.Server.Paths(ctx)
	if err != nil {
		return nil, err
	}
	return m.Identify(ctx, obs, paths["pid_file"], paths)
}

// Arguments are the options on the live server's command line.
func (m *Instance) Arguments(ctx context.Context, obs state.Observation) ([]string, error) {
	p, err := m.Find(ctx, obs)
	if err != nil {
		return nil, err
	}
	defer p.Close()
	program, err := p.CommandLine()
	return program.Args, err
}

// PID is the live server's process number.
func (m *Instance) PID(ctx context.Context, obs state.Observation) (int, error) {
	p, err := m.Find(ctx, obs)
	if err != nil {
		return 0, err
	}
	defer p.Close()
	return p.PID, nil
}

// Process is the live server's.
func (m *Instance) Process(ctx context.Context, obs state.Observation) (proc.Identity, error) {
	p, err := m.Find(ctx, obs)
	if err != nil {
		return proc.Identity{}, err
	}
	defer p.Close()
	return p.Identity(), nil
}
