package policy

import (
	"fmt"

	"resilver/watchdog/state"
)

// NextServerID is the server_id that the local server will have after a restart. The zero value was never queried.
type NextServerID struct {
	ID uint32
	// Source is where the value is set, and so where it must be changed.
	Source OptionSource
	Err    string // why it is unknown
}

// OptionSource is a place from which mysqld reads an option.
type OptionSource string

// The option sources. Each overrides those before it.
const (
	ByOptionFiles OptionSource = "its option files" // also if the option is not set anywhere
	ByCommandLine OptionSource = "its command line"
	ByPersisted   OptionSource = "mysqld-auto.cnf"
)

// checkServerID requires that mysqld will have a usable server_id after the rebuild restarts it. The restart discards a
// value set with SET GLOBAL. MariaDB servers are identified by their server_id, so it must not change. On MySQL it may
// change to any server_id that no other node uses.
func (e *evaluator) checkServerID() {
	const id = "server-id"
	facts := e.in.Facts
	next := facts.NextServerID
	if next.Source == "" {
		e.inconclusive(id, CheckResult{Err: next.Err}.UnknownReason())
		return
	}

	owner := e.serverIDOwner(next.ID)
	changes := next.ID != facts.Self.ServerID
	mariaDB := facts.Self.Flavor == "mariadb"
	// MySQL tells replicas apart by UUID, so two of them may keep a server_id that they already share.
	duplicate := owner != "" && (changes || mariaDB)

	problem := ""
	switch {
	case next.ID == 0:
		problem = "which disables replication"
	case e.primaryHasServerID(next.ID) || duplicate:
		problem = "which is already used by " + owner
	case changes && mariaDB:
		problem = fmt.Sprintf("but its current server_id is %d", facts.Self.ServerID)
	}

	reason := fmt.Sprintf("according to %s, %s would restart with server_id %d, %s", next.Source, e.node(), next.ID, problem)
	guard := e.require(id, problem == "", fmt.Sprint(next.ID), reason)
	if problem != "" {
		guard.Hint = e.serverIDHint()
	}
}

// serverIDHint says how to make a usable server_id persistent, depending on where it is set.
func (e *evaluator) serverIDHint() string {
	next := e.in.Facts.NextServerID
	if next.Source == ByPersisted && e.in.Kind == state.KindRollback {
		return "that server_id is persisted in the old datadir; run `resilver rebuild` on " + e.node() + " to clone from a donor instead"
	}

	down := e.in.Facts.Down != nil
	current := e.in.Facts.Self.ServerID
	currentUsable := current != 0 && e.serverIDOwner(current) == ""
	id := "N"
	if currentUsable {
		id = fmt.Sprint(current)
	}

	hint := "on " + e.node()
	switch {
	case next.Source == ByPersisted && down:
		hint += ", add `server_id=" + id + "` to the option file and remove server_id from mysqld-auto.cnf in the datadir"
	case next.Source == ByPersisted:
		hint += ", run `SET PERSIST server_id=" + id + "`"
	case next.Source == ByCommandLine:
		hint += ", add `--server_id=" + id + "` to mysqld's command line and restart it"
	case currentUsable || down:
		hint += ", add `server_id=" + id + "` to the option file, after any other server_id line; no restart is needed"
	default:
		hint += ", add `server_id=" + id + "` to the option file, after any other server_id line, and run `SET GLOBAL server_id=" + id + "`"
	}

	if !currentUsable {
		hint += "; choose an N that no other server uses"
	}
	if next.ID != 0 && e.serverIDOwner(next.ID) == "" && !down {
		hint += fmt.Sprintf("; or revert with `SET GLOBAL server_id=%d`", next.ID)
	}
	return hint
}

func (e *evaluator) primaryHasServerID(id uint32) bool {
	primary := e.in.Facts.Primary
	return primary != nil && primary.Observation.Reachable && primary.Observation.ServerID == id
}

// serverIDOwner names the other node whose mysqld has this server_id, or returns "". It knows only the nodes that have
// answered a direct query.
func (e *evaluator) serverIDOwner(id uint32) string {
	if e.primaryHasServerID(id) {
		return "the primary"
	}

	for _, donor := range e.in.Facts.Donors {
		responded := donor.State != nil && donor.State.Observation.Reachable
		if donor.Node != e.in.View.Self && responded && donor.State.Observation.ServerID == id {
			return donor.Node
		}
	}

	return ""
}
