package mysqld

import (
	"context"
	"errors"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
	"resilver/watchdog/state"
)

// ReadOnlyAtStart says what has the live server come up read-only the next time: lines of
// option files, as FILE:LINE, or other places that hold options; empty for nothing.
func (m *Instance) ReadOnlyAtStart(ctx context.Context, obs state.Observation) ([]string, error) {
	return m.startOptionOrigins(ctx, obs, sandbox.ReadOnly)
}

// CanStartReadOnly reports whether mysqld would start read-only after HoldReadOnlyStart, through
// either its service manager or its own options.
func (m *Instance) CanStartReadOnly(ctx context.Context, obs state.Observation) (bool, error) {
	var added []string
	status, err := m.Service.Status(ctx)
	if (err == nil || errors.Is(err, service.ErrHostShuttingDown)) && status.SupportsReadOnlyStart {
		added = []string{"--read_only=ON"}
	}
	by, err := m.startOptionOrigins(ctx, obs, sandbox.ReadOnly, added...)
	return len(by) > 0, err
}

// SemiSyncAtStart returns the places that enable a side of semi-sync at the next start.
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

// startOptionOrigins returns nothing unless the options of the next start match, and otherwise the places that make
// them match. added is appended to the command line.
func (m *Instance) startOptionOrigins(
	ctx context.Context, obs state.Observation, matches func(options []string) bool, added ...string,
) ([]string, error) {
	p, err := m.Find(ctx, obs)
	if err != nil {
		return nil, err
	}
	defer p.Close()
	program, err := p.CommandLine()
	if err != nil {
		return nil, err
	}
	dir, err := datadir.Inspect(obs.Datadir)
	if err != nil {
		return nil, err
	}
	persisted, err := datadir.Persisted(dir.Ref)
	if err != nil {
		return nil, err
	}
	options, err := m.Machine.OptionFiles(ctx, sandbox.CommandLine{Prefix: program.Prefix, Args: program.Args, UID: dir.UID, GID: dir.GID})
	if err != nil {
		return nil, err
	}
	return optionOrigins(matches, options, slices.Concat(program.Args, added), persisted), nil
}

func optionOrigins(matches func([]string) bool, files, args []string, persisted map[string]string) (out []string) {
	kept := []string{}
	for name, value := range persisted {
		kept = append(kept, "--"+name+"="+value)
	}
	if !matches(slices.Concat(files, args, kept)) {
		return nil
	}
	if matches(kept) {
		out = append(out, "mysqld-auto.cnf (SET PERSIST)")
	}
	if matches(args) {
		out = append(out, "mysqld's command line")
	}
	if matches(files) {
		out = append(out, sandbox.MatchingLines(args, matches)...)
	}
	if len(out) == 0 {
		out = []string{"an option file"}
	}
	return out
}

// MayHaveLostRows says that the server which was started then may lack rows, if it had crashed before.
func (m *Instance) MayHaveLostRows(started time.Time) bool {
	last, err := m.LastSeenReader.LastSeen()
	return err != nil || last.CrashRisk(started) != ""
}
