package preflight

import (
	"context"
	"slices"

	"resilver/healing/node/layout"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
)

// PreservedFiles are what a copy gets of the live datadir, as datadir.Own takes it:
// the files of rebuild.preserve, and what the server's options name there. The next
// start goes by the option files as they are now, and a rehearsal does not write
// where they say: so what would keep that start from working is an error.
func PreservedFiles(ctx context.Context, m mysqld.Machine, p sandbox.Program, live string, paths map[string]string, preserve []string) ([]string, error) {
	options, err := m.OptionFiles(ctx, p)
	if err != nil {
		return nil, err
	}
	options = append(options, p.Args...)
	written := func(variable string) bool { return sandbox.Written(paths, variable) }
	if err := layout.Gone(live, paths, options, written); err != nil {
		return nil, err
	}
	return slices.Concat(preserve, layout.Named(live, paths, options, written)), nil
}

// program is how this node's server is run.
func (g *gathering) program(uid, gid uint32) (sandbox.Program, error) {
	out := sandbox.Program{UID: uid, GID: gid}
	if g.last != nil {
		out.Prefix, out.Args = g.last.Program.Prefix, g.last.Program.Args
		return out, nil
	}
	process, err := g.s.Find(g.ctx, g.f.Self)
	if err != nil {
		return out, err
	}
	defer process.Close()
	program, err := process.Program()
	out.Prefix, out.Args = program.Prefix, program.Args
	return out, err
}
