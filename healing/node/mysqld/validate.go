package mysqld

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// ValidateOptions has the mysqld binary check the options of the live server's next start, without starting a server.
// The binary may reject a valid option because the option's plugin or component is not loaded during the check. That is
// no error. The result stoppedAt then names that option, and later options are unchecked. It also fails if the
// next start would lack the encryption keys.
func (m *Instance) ValidateOptions(ctx context.Context, obs state.Observation) (stoppedAt string, err error) {
	command, _, err := m.commandLine(ctx, obs)
	if err != nil {
		return "", err
	}
	if problem, err := m.WhyRestartLosesKeys(ctx, obs, false); err != nil || problem != "" {
		return "", cmp.Or(err, errors.New(problem))
	}
	return ValidateOptions(ctx, m.Server, command, obs.Flavor)
}

// OptionSource is the part of a running server that knows its plugins and variables.
type OptionSource interface {
	Extensions(ctx context.Context) (mysql.Extensions, error)
	Variables(ctx context.Context, names ...string) (map[string]string, error)
}

// ValidateOptions has the mysqld binary check the options of a command line, with the plugins of the running server.
// The binary may reject a valid option because the option's plugin or component is not loaded during the check. That is
// no error. The result stoppedAt then names that option, and later options are unchecked.
func ValidateOptions(ctx context.Context, server OptionSource, command sandbox.CommandLine, flavor string) (stoppedAt string, err error) {
	extensions, pluginsErr := server.Extensions(ctx)
	err = sandbox.ValidateOptions(ctx, command, flavor, extensions.PluginLoadOptions())

	rejected, isOptionError := errors.AsType[*sandbox.OptionError](err)
	if !isOptionError || !rejected.Unknown {
		return "", err
	}

	// The unknown option may belong to something that the validation has not loaded. It never loads MySQL components,
	// whose variables have a dot in their names. It loads no plugins if the sidecar's account may not list them. Such
	// an option is accepted if the running server has a variable of that name.
	mayNotBeLoaded := pluginsErr != nil || strings.Contains(rejected.Name, ".")
	if !mayNotBeLoaded {
		return "", err
	}
	if known, _ := server.Variables(ctx, rejected.Name); len(known) == 0 {
		return "", err
	}
	return rejected.Name, nil
}
