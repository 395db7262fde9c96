package mysqld

import (
	"context"

	"resilver/healing/node/datadir"
	"resilver/healing/node/keystore"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/state"
)

// FindKeys returns the keys with which the local server would decrypt its data after its next start. If a rebuild cannot
// use them, problem says why. An error means that this could not be determined. If obs is not that of a reachable server,
// the server's last known state is used.
func (m *Instance) FindKeys(ctx context.Context, obs state.Observation) (keys keystore.Keys, problem string, err error) {
	if obs.Reachable {
		name, err := m.Server.KeyStore(ctx)
		if err != nil {
			return keys, "", err
		}
		if problem := keystore.UnsupportedReason(obs.Flavor, name); problem != "" {
			return keys, problem, nil
		}
	}

	server, err := m.keyStoreServer(ctx, obs)
	if err != nil {
		return keys, "", err
	}
	keys, unusable := keystore.Find(server)
	if unusable == nil {
		unusable = sandbox.CheckKeyringIsolation(server.Flavor, keys)
	}
	if unusable != nil {
		return keystore.Keys{}, unusable.Error(), nil //nolint:nilerr // reported as the problem
	}
	return keys, "", nil
}

// keyStoreServer gathers the settings that determine where the server's keys are.
func (m *Instance) keyStoreServer(ctx context.Context, obs state.Observation) (keystore.Server, error) {
	command, paths, err := m.commandLineAndPaths(ctx, obs)
	if err != nil {
		return keystore.Server{}, err
	}
	options, err := m.Machine.OptionFiles(ctx, command)
	return keystore.Server{
		Flavor:    obs.Flavor,
		Datadir:   obs.Datadir,
		PluginDir: paths["plugin_dir"],
		Options:   sandbox.ParseOptions(append(options, command.Args...)),
	}, err
}

// commandLineAndPaths returns the command line and the path variables of the server, or the last known ones if it is
// unreachable.
func (m *Instance) commandLineAndPaths(ctx context.Context, obs state.Observation) (sandbox.CommandLine, map[string]string, error) {
	if obs.Reachable {
		command, _, err := m.commandLine(ctx, obs)
		if err != nil {
			return command, nil, err
		}
		paths, err := m.Server.PathVariables(ctx)
		return command, paths, err
	}

	last, err := m.LastSeen()
	if err != nil {
		return sandbox.CommandLine{}, nil, err
	}
	dir, err := datadir.Inspect(last.Datadir)
	return sandbox.CommandLine{Prefix: last.CommandLine.Prefix, Args: last.CommandLine.Args, UID: dir.UID, GID: dir.GID}, last.Paths, err
}
