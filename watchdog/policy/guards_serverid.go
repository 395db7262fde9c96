package policy

import "fmt"

// NextServerID is the server_id with which this node's server comes up the next time.
type NextServerID struct {
	ID uint32
	// Source is what gives it, and has to be changed for another one.
	Source OptionSource
	Err    string // why it is not known; the zero NextServerID was never asked
}

// OptionSource is a place that a server has an option from.
type OptionSource string

// Each of these counts over those before it.
const (
	ByOptionFiles OptionSource = "its option files" // also where they say nothing
	ByCommandLine OptionSource = "its command line"
	ByPersisted   OptionSource = "mysqld-auto.cnf"
)

// checkServerID: SET GLOBAL ends with the process. MariaDB is known by its server_id, so there it
// must stay; on MySQL any will do that is free.
func (g *evaluator) checkServerID() {
	const name = "server-id"
	f := g.in.Facts
	next, now := f.NextServerID, f.Self.ServerID
	if next.Source == "" {
		g.unknown(name, CheckResult{Err: next.Err}.UnknownReason())
		return
	}
	why := ""
	switch other := g.serverIDOwner(next.ID); {
	case next.ID == 0:
		why = "which disables replication"
	case g.primaryHasServerID(next.ID), other != "" && (next.ID != now || f.Self.Flavor == "mariadb"): // MySQL tells its replicas apart by uuid
		why = "which is already used by " + other
	case next.ID != now && f.Self.Flavor == "mariadb":
		why = fmt.Sprintf("but its current server_id is %d", now)
	}
	guard := g.require(name, why == "", fmt.Sprint(next.ID), fmt.Sprintf("according to %s, %s would restart with server_id %d, %s", next.Source, g.node(), next.ID, why))
	if why == "" {
		return
	}
	id := fmt.Sprint(now)
	free := now != 0 && g.serverIDOwner(now) == ""
	if !free {
		id = "N"
	}
	switch {
	case next.Source == ByPersisted && g.in.Rollback:
		guard.Hint = "that server_id is persisted in the old datadir; run `resilver rebuild` on " + g.node() + " to clone from a donor instead"
		return
	case next.Source == ByPersisted && f.Down != nil:
		guard.Hint = "on " + g.node() + ", add `server_id=" + id + "` to the option file and remove server_id from mysqld-auto.cnf in the datadir"
	case next.Source == ByPersisted:
		guard.Hint = "on " + g.node() + ", run `SET PERSIST server_id=" + id + "`"
	case next.Source == ByCommandLine:
		guard.Hint = "on " + g.node() + ", add `--server_id=" + id + "` to mysqld's command line and restart it"
	case free || f.Down != nil:
		guard.Hint = "on " + g.node() + ", add `server_id=" + id + "` to the option file, after any other server_id line; no restart is needed"
	default:
		guard.Hint = "on " + g.node() + ", add `server_id=" + id + "` to the option file, after any other server_id line, and run `SET GLOBAL server_id=" + id + "`"
	}
	if !free {
		guard.Hint += "; choose an N that no other server uses"
	}
	if next.ID != 0 && g.serverIDOwner(next.ID) == "" && f.Down == nil {
		guard.Hint += fmt.Sprintf("; or revert with `SET GLOBAL server_id=%d`", next.ID)
	}
}

func (g *evaluator) primaryHasServerID(id uint32) bool {
	p := g.in.Facts.Primary
	return p != nil && p.Observation.Reachable && p.Observation.ServerID == id
}

// serverIDOwner names another node that has answered with that server_id; empty for none.
func (g *evaluator) serverIDOwner(id uint32) string {
	if g.primaryHasServerID(id) {
		return "the primary"
	}
	for _, d := range g.in.Facts.Donors {
		if d.Node != g.in.View.Self && d.State != nil && d.State.Observation.Reachable && d.State.Observation.ServerID == id {
			return d.Node
		}
	}
	return ""
}
