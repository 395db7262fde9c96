package preflight

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"

	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/policy"
)

// nextID finds the server_id with which a copy comes up. It has what SET PERSIST wrote where
// rebuild.preserve gives it that file.
// An init_file that sets the id is not read.
func (g *factCollector) nextID() {
	switch {
	case !g.known():
	case g.bare() && g.f.Self.Flavor != "mariadb": // its files are put aside; it was asked before the wipe
		g.f.NextServerID = policy.NextServerID{ID: g.f.Self.ServerID, Source: policy.ByOptionFiles}
	default:
		g.nextIDOn(datadir.Ref{}, slices.ContainsFunc(g.s.Preserve, func(pattern string) bool {
			is, _ := filepath.Match(pattern, "mysqld-auto.cnf")
			return is
		}))
	}
}

// nextIDOn finds the server_id with which the server comes up on a datadir, the zero one
// being the live one; persists: with its mysqld-auto.cnf.
func (g *factCollector) nextIDOn(dir datadir.Ref, persists bool) {
	next, err := g.readNextID(dir, persists && g.f.Self.Flavor != "mariadb")
	if err != nil {
		next = policy.NextServerID{Err: "cannot determine the server_id for mysqld's next start: " + err.Error()}
	}
	g.f.NextServerID = next
}

func (g *factCollector) readNextID(dir datadir.Ref, persists bool) (policy.NextServerID, error) {
	live := g.at.Live
	if live.Path == "" { // it is no place for an exchange, which guard staging-place says
		return policy.NextServerID{ID: g.f.Self.ServerID, Source: policy.ByOptionFiles}, nil
	}
	if dir.Path == "" {
		dir = live.Ref
	}
	program, err := g.program(live.UID, live.GID)
	if err != nil {
		return policy.NextServerID{}, err
	}
	files, err := g.s.Machine.OptionFiles(g.ctx, program)
	if err != nil {
		return policy.NextServerID{}, err
	}
	var persisted map[string]string
	if persists {
		if persisted, err = datadir.PersistedOf(dir, "server_id"); err != nil {
			return policy.NextServerID{}, err
		}
	}
	return idBy(files, program.Args, persisted["server_id"])
}

// idBy is the server_id by these options; both engines have 1 without any.
func idBy(files, args []string, persisted string) (policy.NextServerID, error) {
	all := sandbox.ParseOptions(slices.Concat(files, args))
	text, by := all["server_id"], policy.ByOptionFiles
	switch {
	case persisted != "" && all["persisted_globals_load"] != "OFF" && !slices.Contains(args, "--no-defaults"):
		text, by = persisted, policy.ByPersisted
	case sandbox.ParseOptions(args)["server_id"] != "":
		by = policy.ByCommandLine
	}
	switch text {
	case "", "ON": // as Given has 1
		text = "1"
	case "OFF":
		text = "0"
	}
	id, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return policy.NextServerID{}, fmt.Errorf("%s sets it to %q, which is not a plain 32-bit number", by, text)
	}
	return policy.NextServerID{ID: uint32(id), Source: by}, nil
}
