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

// CanStartReadOnly reports whether resilver can make mysqld's next start read-only, which HoldReadOnlyStart requests.
// That is possible if the service manager can add read_only to the command line, or if mysqld's own options already set
// it. A persisted variable can override both.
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

// startOptionOrigins tests with matches whether the options of mysqld's next start contain a setting. If so, it returns
// the places that the setting comes from, such as lines of option files, and otherwise nil. extraArgs are treated as if
// they were appended to mysqld's command line.
func (m *Instance) startOptionOrigins(
	ctx context.Context, obs state.Observation, matches func(options []string) bool, extraArgs ...string,
) ([]string, error) {
	options, err := m.startOptions(ctx, obs)
	if err != nil {
		return nil, err
	}
	options.Args = slices.Concat(options.Args, extraArgs)
	return options.Origins(matches), nil
}

// Origins returns where a setting comes from: mysqld-auto.cnf, the command line, or lines of option files. The function
// matches identifies the setting: it must report whether a list of options turns the setting on. Origins returns nil if
// the setting is not in effect once all options are combined.
func (o StartOptions) Origins(matches func(options []string) bool) (origins []string) {
	if !matches(o.All()) {
		return nil
	}

	if matches(o.Persisted) {
		origins = append(origins, "mysqld-auto.cnf (SET PERSIST)")
	}
	if matches(o.Args) {
		origins = append(origins, "mysqld's command line")
	}
	if matches(o.Files) {
		origins = append(origins, sandbox.MatchingLines(o.Args, matches)...)
	}

	if len(origins) == 0 {
		origins = []string{"an option file"}
	}
	return origins
}
