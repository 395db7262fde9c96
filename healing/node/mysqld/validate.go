package mysqld

import (
	"context"
	"errors"
	"strings"

	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/state"
)

// ValidateOptions checks the options that the live server would start with. If it returns the name of an option, that
// one is valid, but mysqld could not check those after it.
func (m *Instance) ValidateOptions(ctx context.Context, obs state.Observation) (stoppedAt string, err error) {
	process, err := m.Find(ctx, obs)
	if err != nil {
		return "", err
	}
	defer process.Close()
	program, err := process.CommandLine()
	if err != nil {
		return "", err
	}
	dir, err := datadir.Inspect(obs.Datadir)
	if err != nil {
		return "", err
	}

	extensions, pluginsErr := m.Server.Extensions(ctx)
	command := sandbox.CommandLine{Prefix: program.Prefix, Args: program.Args, UID: dir.UID, GID: dir.GID}
	err = sandbox.ValidateOptions(ctx, command, obs.Flavor, extensions.PluginLoadOptions())

	// The validation loads no components, whose variables have a dot, and no plugins if the account may not list them.
	// The live server then has the last word.
	rejected, ok := errors.AsType[*sandbox.OptionError](err)
	if !ok || !rejected.Unknown || pluginsErr == nil && !strings.Contains(rejected.Name, ".") {
		return "", err
	}
	if known, _ := m.Server.Variables(ctx, rejected.Name); len(known) == 0 {
		return "", err
	}
	return rejected.Name, nil
}
