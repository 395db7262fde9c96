package state

import "strings"

// Exceptions are the writes that a role change can lose although semi-sync works. The lists are abbreviated for
// display, which also bounds their size in the Raft document.
type Exceptions struct {
	// Unlogged describes the schemas that the binary log's filters leave out.
	Unlogged string `json:"unlogged,omitempty"`
	// Routines lists the stored routines that run with the privileges of an account that bypasses read_only.
	Routines string `json:"routines,omitempty"`
	// Unknown is true if the server could not be checked.
	Unknown bool `json:"unknown,omitempty"`
}

// Caveat returns a clause, such as ", except for writes to unlogged schemas (…)", to append to a message that says that
// no write is lost. It is empty if there are no exceptions.
func (e Exceptions) Caveat() string {
	var writes []string
	if e.Unlogged != "" {
		writes = append(writes, "writes to unlogged schemas ("+e.Unlogged+")")
	}
	if e.Routines != "" {
		writes = append(writes, "writes to a former primary by routines that bypass read_only ("+e.Routines+")")
	}

	switch {
	case len(writes) > 0:
		return ", except for " + strings.Join(writes, " and ")
	case e.Unknown:
		return " (not checked: unlogged schemas, and routines that bypass read_only)"
	}
	return ""
}

// ExceptionWarning explains one exception to an operator.
type ExceptionWarning struct{ ID, Text, Fix string }

// Warnings returns a warning, with its fix, for each kind of write on node that a switchover or failover can lose
// despite semi-sync.
func (e Exceptions) Warnings(node string) []ExceptionWarning {
	var all []ExceptionWarning
	if e.Unlogged != "" {
		all = append(all, ExceptionWarning{
			ID:   "unlogged-schemas",
			Text: node + " has unlogged schemas (" + e.Unlogged + "). Writes to them reach no replica, so a switchover or failover from " + node + " leaves them behind",
			Fix:  "dump these schemas on the primary, remove binlog_do_db and binlog_ignore_db from the option files of all nodes, run `resilver restart --all`, and load the dump on the primary; stop writes to these schemas meanwhile",
		})
	}
	if e.Routines != "" {
		all = append(all, ExceptionWarning{
			ID:   "read-only-routines",
			Text: "read_only does not stop these routines, because their definer bypasses it: " + e.Routines + ". If a client calls them on a replica or a former primary, their writes succeed there and never reach the primary",
			Fix:  "on the primary, recreate them with a DEFINER that lacks READ_ONLY ADMIN; or, if their callers have the privileges that they need, run `ALTER PROCEDURE name SQL SECURITY INVOKER` (or ALTER FUNCTION)",
		})
	}
	if e.Unknown {
		all = append(all, ExceptionWarning{
			ID:   "exceptions",
			Text: node + " could not be checked for unlogged schemas and for routines that bypass read_only",
			Fix:  "see the sidecar's log on " + node + " for the error",
		})
	}
	return all
}

// Exceptions returns the kinds of write that a switchover or failover can lose despite semi-sync, as the primary has
// recorded them with its lease. It is zero if there is no lease. p may be nil.
func (p *PrimaryRecord) Exceptions() Exceptions {
	if lease := p.CurrentLease(); lease != nil {
		return lease.Exceptions
	}
	return Exceptions{}
}
