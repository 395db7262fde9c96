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

// checkNextServerID finds the server_id with which a copy comes up. It has what SET PERSIST wrote where
// rebuild.preserve gives it that file.
// An init_file that sets the id is not read.
func (g *factCollector) checkNextServerID() {
	switch {
	case !g.isServerKnown():
	case g.isWiped() && g.facts.Self.Flavor != "mariadb": // its files are put aside; it was asked before the wipe
		g.facts.NextServerID = policy.NextServerID{ID: g.facts.Self.ServerID, Source: policy.ByOptionFiles}
	default:
		g.checkNextServerIDOn(datadir.Ref{}, slices.ContainsFunc(g.checker.Preserve, func(pattern string) bool {
			is, _ := filepath.Match(pattern, "mysqld-auto.cnf")
			return is
		}))
	}
}

// checkNextServerIDOn finds the server_id with which the server comes up on a datadir, the zero one
// being the live one; persists: with its mysqld-auto.cnf.
func (g *factCollector) checkNextServerIDOn(dir datadir.Ref, persists bool) {
	next, err := g.readNextServerID(dir, persists && g.facts.Self.Flavor != "mariadb")
	if err != nil {
		next = policy.NextServerID{Err: "cannot determine the server_id for mysqld's next start: " + err.Error()}
	}
	g.facts.NextServerID = next
}

func (g *factCollector) readNextServerID(dir datadir.Ref, persists bool) (policy.NextServerID, error) {
	live := g.area.Live
	if live.Path == "" { // it is no place for an exchange, which guard staging-place says
		return policy.NextServerID{ID: g.facts.Self.ServerID, Source: policy.ByOptionFiles}, nil
	}
	if dir.Path == "" {
		dir = live.Ref
	}
	program, err := g.commandLine(live.UID, live.GID)
	if err != nil {
		return policy.NextServerID{}, err
	}
	files, err := g.checker.Machine.OptionFiles(g.ctx, program)
	if err != nil {
		return policy.NextServerID{}, err
	}
	var persisted map[string]string
	if persists {
		if persisted, err = datadir.PersistedOf(dir, "server_id"); err != nil {
			return policy.NextServerID{}, err
		}
	}
	return resolveServerID(files, program.Args, persisted["server_id"])
}

// resolveServerID is the server_id by these options; both engines have 1 without any.
func resolveServerID(files, args []string, persisted string) (policy.NextServerID, error) {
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
