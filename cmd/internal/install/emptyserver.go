package install

import (
	"context"
	"slices"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
)

// This file accepts a new server on which root's password has been set. Oracle's packages demand that, and it leaves
// a GTID, which would otherwise count as data.

// maxSetupTransactions bounds the search. mysql_secure_installation commits fewer than ten.
const maxSetupTransactions = 50

// setupEffects are what setting root's password and mysql_secure_installation do, as [binlog.Describe] names it.
var setupEffects = []string{
	"ALTER USER", "SET PASSWORD", "DROP DATABASE test",
	"rows in mysql.user", "rows in mysql.db", "rows in mysql.global_priv",
	"DELETE FROM mysql.user", "DELETE FROM mysql.db", "DELETE FROM mysql.global_priv", "UPDATE mysql.global_priv",
}

// hasOnlySetupGTIDs reports whether the server has executed no transactions except those of its initial setup, such as
// setting root's password. It reads the binary logs to find out. It returns false if they cannot be read, or lack an
// executed transaction.
func (s *Server) hasOnlySetupGTIDs(ctx context.Context) bool {
	obs := s.Observation
	if obs.Executed == "" {
		return true
	}
	if countGTIDs(obs.Executed) > maxSetupTransactions {
		return false
	}

	found, _, err := binlog.LogsOf(obs.Datadir, s.Paths, "log_bin", false).Through(s.sql).Find(ctx, binlog.Query{
		Match:      func(string) bool { return true },
		NoneBefore: func(string) (bool, error) { return false, nil },
	})
	if err != nil {
		return false
	}

	for _, transaction := range found {
		effect, err := binlog.Describe(transaction, obs.ServerID)
		concernsData := func(description string) bool { return !slices.Contains(setupEffects, description) }
		if err != nil || !effect.Dataless && slices.ContainsFunc(effect.Descriptions, concernsData) {
			return false
		}
	}

	logged, err := binlog.SetOf(found)
	if err != nil {
		return false
	}
	complete, err := gtidset.Subset(obs.Executed, logged)
	return err == nil && complete && uint64(len(found)) >= countGTIDs(obs.Executed)
}

// countGTIDs returns the number of transactions in a GTID set. A MariaDB set names only the last sequence number of
// each domain, so the count assumes that each domain starts at 1.
func countGTIDs(set string) (count uint64) {
	for interval := range gtidset.Intervals(set) {
		count += interval.Last - max(interval.First, 1) + 1
	}
	return count
}

// planGTIDReset plans to clear the GTIDs of a server that is to become a replica. It does so only if all of the GTIDs
// come from the server's initial setup, such as setting root's password. On a replica those would be errant
// transactions. This step must come after the steps that set the server read-only.
func (p *planner) planGTIDReset(ctx context.Context) error {
	s := p.Server
	executed := s.Observation.Executed
	provisions := p.Role == RoleNewReplica || s.isNewReplica && p.Provision
	if !provisions || executed == "" || !s.hasOnlySetupGTIDs(ctx) {
		return nil
	}

	p.addChange("in mysqld: reset the binary log, which holds only changes to the initial accounts ("+executed+")",
		func(ctx context.Context) error { return s.sql.ClearGTIDs(ctx, executed) })
	return nil
}
