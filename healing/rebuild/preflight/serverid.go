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

// checkNextServerID records the server_id with which mysqld would start on the clone. A value from SET PERSIST counts
// only if the configuration key rebuild.preserve carries mysqld-auto.cnf over into the clone. An init_file that sets
// the id is not considered.
func (c *factCollector) checkNextServerID() {
	if !c.isServerKnown() {
		return
	}
	if c.isWiped() && c.facts.Self.Flavor != "mariadb" {
		// An earlier rebuild with --wipe-first has moved this node's files aside. It checked the id before that.
		c.facts.NextServerID = policy.NextServerID{ID: c.facts.Self.ServerID, Source: policy.ByOptionFiles}
		return
	}

	keepsPersisted := slices.ContainsFunc(c.checker.Preserve, func(pattern string) bool {
		matches, _ := filepath.Match(pattern, "mysqld-auto.cnf")
		return matches
	})
	c.checkNextServerIDOn(datadir.Ref{}, keepsPersisted)
}

// checkNextServerIDOn determines the server_id with which mysqld would start on dir, or on the live datadir if dir is
// zero. usePersisted says whether that datadir's mysqld-auto.cnf applies.
func (c *factCollector) checkNextServerIDOn(dir datadir.Ref, usePersisted bool) {
	next, err := c.readNextServerID(dir, usePersisted && c.facts.Self.Flavor != "mariadb")
	if err != nil {
		next = policy.NextServerID{Err: "cannot determine the server_id for mysqld's next start: " + err.Error()}
	}
	c.facts.NextServerID = next
}

// readNextServerID reads the server_id from the option files, the command line and, optionally, dir's mysqld-auto.cnf.
func (c *factCollector) readNextServerID(dir datadir.Ref, usePersisted bool) (policy.NextServerID, error) {
	live := c.area.Live
	if live.Path == "" { // the datadir cannot be swapped, which the safety check staging-place reports
		return policy.NextServerID{ID: c.facts.Self.ServerID, Source: policy.ByOptionFiles}, nil
	}
	if dir.Path == "" {
		dir = live.Ref
	}

	commandLine, err := c.commandLine(live.UID, live.GID)
	if err != nil {
		return policy.NextServerID{}, err
	}
	fileOptions, err := c.checker.Machine.OptionFiles(c.ctx, commandLine)
	if err != nil {
		return policy.NextServerID{}, err
	}

	var persisted map[string]string
	if usePersisted {
		persisted, err = datadir.ReadPersistedVariables(dir, "server_id")
		if err != nil {
			return policy.NextServerID{}, err
		}
	}
	return resolveServerID(fileOptions, commandLine.Args, persisted["server_id"])
}

// resolveServerID returns the server_id that mysqld would use, and where that value is set. It follows mysqld's order
// of precedence: the value from SET PERSIST, the command line, the option files, and then the default, which is 1 on
// both engines.
func resolveServerID(fileOptions, args []string, persisted string) (policy.NextServerID, error) {
	options := sandbox.ParseOptions(slices.Concat(fileOptions, args))
	loadsPersisted := options["persisted_globals_load"] != "OFF" && !slices.Contains(args, "--no-defaults")

	value, origin := options["server_id"], policy.ByOptionFiles
	switch {
	case persisted != "" && loadsPersisted:
		value, origin = persisted, policy.ByPersisted
	case sandbox.ParseOptions(args)["server_id"] != "":
		origin = policy.ByCommandLine
	}

	// ParseOptions has turned 1 and 0 into ON and OFF.
	switch value {
	case "", "ON":
		value = "1"
	case "OFF":
		value = "0"
	}

	id, err := strconv.ParseUint(value, 10, 32)
	if err != nil {
		return policy.NextServerID{}, fmt.Errorf("%s sets it to %q, which is not a plain 32-bit number", origin, value)
	}
	return policy.NextServerID{ID: uint32(id), Source: origin}, nil
}
