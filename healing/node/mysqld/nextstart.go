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

// CanStartReadOnly reports whether mysqld would start read-only after HoldReadOnlyStart, through
// either its service manager or its own options.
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

// startOptionOrigins returns [StartOptions.Origins] for the live server's next start, with extraArgs appended to its
// command line.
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

// Origins tells an operator where a setting comes from. If the effective options satisfy matches, it returns the
// places that contribute to that: mysqld-auto.cnf, the command line, or lines of option files. Otherwise it returns
// nil.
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
