package mysqld

import (
	"context"
	"errors"
	"slices"

	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
	"resilver/watchdog/state"
)

// ReadOnlyAtStart returns the places that make the live server start read-only next time, such as lines of option
// files (FILE:LINE). It returns nil if the server would start writable.
func (m *Instance) ReadOnlyAtStart(ctx context.Context, obs state.Observation) ([]string, error) {
	return m.startOptionOrigins(ctx, obs, sandbox.SetsReadOnly)
}

// CanStartReadOnly reports whether resilver can make mysqld's next start read-only. That is possible if the service
// manager can add read_only to the command line, or if mysqld's own options already set it. In both cases, a value from
// SET PERSIST can override that, and the result is then false.
func (m *Instance) CanStartReadOnly(ctx context.Context, obs state.Observation) (bool, error) {
	var extraArgs []string
	status, err := m.Service.Status(ctx)
	if (err == nil || errors.Is(err, service.ErrHostShuttingDown)) && status.SupportsReadOnlyStart {
		extraArgs = []string{"--read_only=ON"}
	}

	origins, err := m.startOptionOrigins(ctx, obs, sandbox.SetsReadOnly, extraArgs...)
	return len(origins) > 0, err
}

// SemiSyncAtStart returns the places, such as lines of option files, that enable semi-sync as a source or as a replica
// at the next start.
func (m *Instance) SemiSyncAtStart(ctx context.Context, obs state.Observation) ([]string, error) {
	return m.startOptionOrigins(ctx, obs, enablesSemiSync)
}

func enablesSemiSync(options []string) bool {
	parsed := sandbox.ParseOptions(options)
	return slices.ContainsFunc([]string{"source", "replica", "master", "slave"}, func(side string) bool {
		name := "rpl_semi_sync_" + side + "_enabled"
		return parsed[name] == "ON" || parsed["enable_"+name] == "ON"
	})
}

// startOptionOrigins returns the places, such as lines of option files, that turn a setting on at mysqld's next start.
// It returns nil if the setting will be off. hasSetting must report whether a list of options turns the setting on.
// extraArgs are treated as if they were appended to mysqld's command line.
func (m *Instance) startOptionOrigins(
	ctx context.Context, obs state.Observation, hasSetting func(options []string) bool, extraArgs ...string,
) ([]string, error) {
	options, err := m.startOptions(ctx, obs)
	if err != nil {
		return nil, err
	}
	options.Args = slices.Concat(options.Args, extraArgs)
	return options.Origins(hasSetting), nil
}

// Origins returns where a setting comes from: mysqld-auto.cnf, the command line, or lines of option files. hasSetting
// must report whether a list of options turns that setting on. Origins returns nil if the setting is not in effect once
// all options are combined.
func (o StartOptions) Origins(hasSetting func(options []string) bool) (origins []string) {
	if !hasSetting(o.All()) {
		return nil
	}

	if hasSetting(o.Persisted) {
		origins = append(origins, "mysqld-auto.cnf (SET PERSIST)")
	}
	if hasSetting(o.Args) {
		origins = append(origins, "mysqld's command line")
	}
	if hasSetting(o.Files) {
		origins = append(origins, sandbox.MatchingLines(o.Args, hasSetting)...)
	}

	if len(origins) == 0 {
		origins = []string{"an option file"}
	}
	return origins
}
