package promotion

import (
	"cmp"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// GTIDArithmetic computes with GTID sets in the servers' format.
type GTIDArithmetic interface {
	Union(a, b string) string
	// Missing returns the part of a set that a server lacks. serverID is the server_id of the server
	// that has the set, or 0; see mysql.Server.ErrantGTIDs.
	Missing(set string, serverID uint32, server state.Observation) string
}

// Missing returns the part of a set that is not in executed, which is one of this replica's sets.
func (c *Candidate) Missing(sets GTIDArithmetic, set, executed string) string {
	server := state.Observation{Executed: executed, Replicated: c.Observation.Replicated, ServerID: c.Observation.ServerID}
	return sets.Missing(set, 0, server)
}

func (p *planner) subtract(a, b string) string {
	return p.sets.Missing(a, 0, state.Observation{Executed: b})
}

// computeGTIDSets fills in the GTID sets of a replica, and whether it can apply and serve them.
func (p *planner) computeGTIDSets(c *Candidate) {
	obs := &c.Observation
	c.Executed = p.withoutDataless(cmp.Or(c.Skipped.Applied, obs.Executed))
	c.Errant = p.errant(c)
	if c.Errant != "" {
		// On MariaDB, removing a server's GTID also removes what it wrote as an earlier primary.
		earlier := state.WrittenOn(p.Primary.LastSeen.Executed, obs.ServerUUID)
		c.Executed = p.sets.Union(p.subtract(c.Executed, c.Errant), earlier)
	}

	c.Received = c.Executed
	c.Expected = c.Executed
	if c.Skipped.Applied != "" {
		// gtid_slave_pos skips transactions, so the receiver's position cannot be trusted either.
		c.NotApplying = p.checkPosition(c)
	} else if src := obs.Source(); src != nil {
		c.Received = p.sets.Union(c.Executed, p.subtract(p.withoutDataless(src.Retrieved), c.Errant))
		c.NotApplying = p.notApplying(c)
		if c.NotApplying.Reason == "" {
			c.Expected = c.Received
		}
	}

	c.CannotServeReason = p.cannotServeReason(c)
}

// withoutDataless removes the errant GTIDs that change no data, whichever replica wrote them.
func (p *planner) withoutDataless(set string) string {
	for _, n := range p.Replicas {
		dataless := n.Dataless
		if dataless.GTIDs == "" {
			continue
		}
		rest := p.subtract(set, dataless.GTIDs)

		// See model.DatalessGTIDs.Shared: on MariaDB the subtraction removes too much.
		removed := p.subtract(set, rest)
		if p.subtract(removed, dataless.Shared) != "" {
			removed = dataless.Shared
		}
		set = p.sets.Union(rest, removed)
	}
	return set
}

// errant returns the transactions with data that a replica has and the primary lacks.
func (p *planner) errant(c *Candidate) string {
	last := p.Primary.LastSeen
	switch {
	case last == nil:
		return ""
	case p.Purpose == Switchover: // the primary was observed after the replica
		return p.sets.Missing(c.Executed, c.Observation.ServerID, *last)
	}

	// The failed primary may have committed more after it was last seen. Those transactions are not errant.
	newer := p.sets.Missing(c.Executed, 0, *last)
	if c.Diverged {
		return newer
	}

	newer = p.subtract(newer, state.WrittenOn(newer, p.Primary.ServerUUID))
	return p.subtract(newer, p.fromPrimary(c))
}

// fromPrimary returns GTIDs that a replica has received from the primary, directly or not. A primary can
// commit under another server's GTID, as when a binary log is replayed on it.
func (p *planner) fromPrimary(c *Candidate) string {
	obs := &c.Observation
	src := obs.Source()
	if src == nil {
		return ""
	}

	received := src.Retrieved
	if src.UUID != p.Primary.ServerUUID {
		received = p.subtract(received, state.WrittenOn(received, src.UUID))
	}
	if obs.Flavor == "mariadb" {
		// MariaDB may initialize the receiver's position with the server's own GTIDs.
		received = p.subtract(received, state.WrittenOn(received, obs.ServerUUID))
	}
	return received
}

// hasErrantData reports whether a replica has errant transactions that change data. If the primary's GTIDs are
// unknown, it relies on the replica's own report.
func (p *planner) hasErrantData(c *Candidate) bool {
	return c.Errant != "" || c.Diverged || p.Primary.LastSeen == nil && c.state.Has(state.ErrantTransactions)
}

// cannotServeReason returns why other replicas must not or cannot fetch transactions from c; empty if they can.
func (p *planner) cannotServeReason(c *Candidate) string {
	obs := &c.Observation
	accepted := p.Request.To == c.Name && slices.Contains(p.Request.Override, GuardErrant)
	switch {
	case c.state.Has(state.DiscardedHistory), c.state.Has(state.HistoryLost):
		return "its GTID history has diverged from the primary's"
	case p.hasErrantData(c) && !accepted:
		return "it also has errant transactions"
	case c.Skipped.Applied != "":
		return "its gtid_slave_pos skips transactions"
	case c.state.Has(state.Filtered): // its binary log names transactions that it has left out
		return "it has replication filters"
	case !obs.LogBin || !obs.LogUpdates:
		return "its binary logs do not include replicated transactions"
	case len(obs.Sources) > 1:
		return "it has several sources"
	}
	return ""
}

// isComplete reports whether c can serve every transaction that any reachable replica can serve.
func (p *planner) isComplete(c *Candidate) bool {
	if c.CannotServeReason != "" {
		return false
	}
	return !slices.ContainsFunc(p.candidates.Reachable(), func(other *Candidate) bool {
		return other.CannotServeReason == "" && c.Missing(p.sets, other.Expected, c.Expected) != ""
	})
}

// notApplying returns why a replica will not apply its relay log without an operator.
func (p *planner) notApplying(c *Candidate) Finding {
	src := c.Observation.Source()
	switch {
	case src == nil:
		return Finding{}
	case src.Applier.Running != state.ThreadRunning:
		return p.stoppedApplier(c)
	case c.Lock.Kind == model.GlobalReadLock:
		return lockHeld(c)
	case src.Delay > 0:
		return Finding{Value: "delayed", Reason: c.Name + " applies transactions with a delay"}
	case c.Abandoned:
		return Finding{
			Value:  "stalled",
			Reason: "the SQL thread on " + c.Name + " is stalled",
			Fix:    "run `SHOW PROCESSLIST` on " + c.Name + " to see what it is waiting for",
		}
	}
	return Finding{}
}
