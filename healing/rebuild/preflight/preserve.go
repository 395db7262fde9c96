package preflight

import (
	"context"
	"slices"

	"resilver/healing/node/layout"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
)

// PreservedFiles are what a copy gets of the live datadir, as datadir.ApplyOwnership takes it:
// the files of rebuild.preserve, and what the server's options name there. The next
// start goes by the option files as they are now, and a rehearsal does not write
// where they say: so what would keep that start from working is an error.
func PreservedFiles(ctx context.Context, m mysqld.Machine, p sandbox.CommandLine, live string, paths map[string]string, preserve []string) ([]string, error) {
	options, err := m.OptionFiles(ctx, p)
	if err != nil {
		return nil, err
	}
	options = append(options, p.Args...)
	written := func(variable string) bool { return sandbox.IsOutputPath(paths, variable) }
	if err := layout.CheckConfiguredDirs(live, paths, options, written); err != nil {
		return nil, err
	}
	return slices.Concat(preserve, layout.ConfiguredEntries(live, paths, options, written)), nil
}

// commandLine is how this node's server is run.
func (g *factCollector) commandLine(uid, gid uint32) (sandbox.CommandLine, error) {
	out := sandbox.CommandLine{UID: uid, GID: gid}
	if g.lastSeen != nil {
		out.Prefix, out.Args = g.lastSeen.CommandLine.Prefix, g.lastSeen.CommandLine.Args
		return out, nil
	}
	process, err := g.checker.Find(g.ctx, g.facts.Self)
	if err != nil {
		return out, err
	}
	defer process.Close()
	program, err := process.CommandLine()
	out.Prefix, out.Args = program.Prefix, program.Args
	return out, err
}
