package promotion

import (
	"cmp"
	"slices"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// reportedGTIDs are the sets that a node has reported.
type reportedGTIDs struct {
	executed   gtidset.Set
	applied    gtidset.Set // executed, without what gtid_slave_pos skips
	replicated gtidset.Set
	retrieved  gtidset.Set
	purged     gtidset.Set
	dataless   gtidset.Set
	shared     gtidset.Set // see model.DatalessGTIDs.Shared
}

// primaryGTIDSets are the sets of [Primary.LastSeen].
type primaryGTIDSets struct {
	executed gtidset.Set
	history  gtidset.History
}

// parseGTIDs parses the GTID sets of all nodes in advance, so that no check can take an unreadable set for an empty
// one. It stores the results in copies of the nodes, because the originals belong to the caller.
func (p *planner) parseGTIDs() error {
	texts := gtidset.Texts{}

	p.Replicas = slices.Clone(p.Replicas)
	for i := range p.Replicas {
		p.Replicas[i].addGTIDTexts(texts)
	}
	if p.Primary.Node != nil {
		p.Primary.Node = new(*p.Primary.Node)
		p.Primary.Node.addGTIDTexts(texts)
	}

	if last := p.Primary.LastSeen; last != nil {
		p.lastSeen.history.ServerID = last.ServerID
		texts[&p.lastSeen.executed] = last.Executed
		texts[&p.lastSeen.history.Logged] = last.Logged()
		texts[&p.lastSeen.history.Replicated] = last.Replicated
	}
	return gtidset.ParseAll(texts)
}

// addGTIDTexts adds the node's GTID strings to texts, each keyed by the field of n.gtids that [gtidset.ParseAll] is to
// parse it into.
func (n *Node) addGTIDTexts(texts gtidset.Texts) {
	obs := &n.Observation
	texts[&n.gtids.executed] = obs.Executed
	texts[&n.gtids.applied] = cmp.Or(n.Skipped.Applied, obs.Executed)
	texts[&n.gtids.replicated] = obs.Replicated
	texts[&n.gtids.purged] = obs.Purged
	texts[&n.gtids.dataless] = n.Dataless.GTIDs
	texts[&n.gtids.shared] = n.Dataless.Shared
	if src := obs.Source(); src != nil {
		texts[&n.gtids.retrieved] = src.Retrieved
	}
}

// Missing returns those GTIDs of the first set that this replica lacks. The second set is what the replica is taken to
// have: c.Executed, or c.Expected to include its relay log.
func (c *Candidate) Missing(wanted, present gtidset.Set) gtidset.Set {
	return wanted.Errant(0, gtidset.History{Logged: present, Replicated: c.gtids.replicated, ServerID: c.Observation.ServerID})
}

// computeGTIDSets fills in the GTID sets of a replica. It also records why the replica will not apply its relay log,
// and why other replicas cannot replicate from it, if either is the case.
func (p *planner) computeGTIDSets(c *Candidate) {
	obs := &c.Observation
	c.Executed = p.withoutDataless(c.gtids.applied)
	c.Errant = p.errant(c)
	if !c.Errant.IsEmpty() {
		// On MariaDB, subtracting c.Errant also removes what this replica wrote when it was the primary. Add that back.
		byOthers := state.NotWrittenOn(p.lastSeen.executed, obs.ServerUUID)
		earlier := p.lastSeen.executed.Subtract(byOthers)
		c.Executed = c.Executed.Subtract(c.Errant).Union(earlier)
	}

	c.Received = c.Executed
	c.Expected = c.Executed
	if c.Skipped.Applied != "" {
		// gtid_slave_pos skips transactions, so the receiver's position cannot be trusted either.
		c.NotApplying = p.checkPosition(c)
	} else if obs.Source() != nil {
		c.Received = c.Executed.Union(p.withoutDataless(c.gtids.retrieved).Subtract(c.Errant))
		c.NotApplying = p.whyNotApplying(c)
		if c.NotApplying.Reason == "" {
			c.Expected = c.Received
		}
	}

	c.CannotServeReason = p.cannotServeReason(c)
}

// withoutDataless returns the given GTID set minus the replicas' errant transactions that change no data, such as a
// FLUSH SLOW LOGS.
func (p *planner) withoutDataless(set gtidset.Set) gtidset.Set {
	for _, n := range p.Replicas {
		if n.gtids.dataless.IsEmpty() {
			continue
		}
		rest := set.Subtract(n.gtids.dataless)

		// On MariaDB a GTID implies all earlier ones of the same server, so the subtraction has removed those too. Put
		// back the ones that the primary also has (n.gtids.shared).
		removed := set.Subtract(rest)
		if !removed.Subset(n.gtids.shared) {
			removed = n.gtids.shared
		}
		set = rest.Union(removed)
	}
	return set
}

// errant returns a replica's errant transactions: those that it has and the primary lacks. Transactions that change no
// data are left out. The result is empty if the primary's GTIDs are unknown.
func (p *planner) errant(c *Candidate) gtidset.Set {
	switch {
	case p.Primary.LastSeen == nil:
		return gtidset.Set{}
	case p.Purpose == Switchover: // the primary was observed after the replica
		return c.Executed.Errant(c.Observation.ServerID, p.lastSeen.history)
	}

	// The failed primary may have committed more after it was last seen. Those transactions are not errant.
	newer := c.Executed.Errant(0, p.lastSeen.history)
	if c.Diverged {
		return newer
	}

	newer = state.NotWrittenOn(newer, p.Primary.ServerUUID)
	return newer.Subtract(p.receivedFromPrimary(c))
}

// receivedFromPrimary returns the GTIDs that a replica has received from the primary, directly or through another
// replica. They need not carry the primary's UUID: a binary log that is replayed on the primary keeps another server's
// GTIDs.
func (p *planner) receivedFromPrimary(c *Candidate) gtidset.Set {
	obs := &c.Observation
	src := obs.Source()
	if src == nil {
		return gtidset.Set{}
	}

	received := c.gtids.retrieved
	if src.UUID != p.Primary.ServerUUID {
		received = state.NotWrittenOn(received, src.UUID)
	}
	if obs.Flavor == "mariadb" {
		// MariaDB may initialize the receiver's position with the server's own GTIDs.
		received = state.NotWrittenOn(received, obs.ServerUUID)
	}
	return received
}

// hasErrantData reports whether a replica has errant transactions that change data. If the primary's GTIDs are
// unknown, it relies on the replica's own report.
func (p *planner) hasErrantData(c *Candidate) bool {
	return !c.Errant.IsEmpty() || c.Diverged || p.Primary.LastSeen == nil && c.state.Has(state.ErrantTransactions)
}

// cannotServeReason returns why other replicas must not or cannot fetch transactions from c; empty if they can.
func (p *planner) cannotServeReason(c *Candidate) string {
	obs := &c.Observation
	accepted := p.Request.To == c.Name && slices.Contains(p.Request.Override, GuardErrant)
	switch {
	case c.state.Has(state.DiscardedHistory), c.state.Has(state.HistoryLost), c.state.Has(state.PredatesRestore):
		return "its GTID history has diverged from the primary's"
	case p.hasErrantData(c) && !accepted:
		return "it also has errant transactions"
	case c.Skipped.Applied != "":
		return "its gtid_slave_pos skips transactions"
	case c.state.Has(state.TransactionsSkipped):
		return "it has skipped transactions"
	case c.state.Has(state.Filtered): // its binary log names transactions that it has left out
		return "it has replication filters"
	case !obs.LogBin || !obs.LogUpdates:
		return "its binary logs do not include replicated transactions"
	case len(obs.Sources) > 1:
		return "it has several sources"
	}
	return ""
}

// isComplete reports whether the other replicas can fetch from c everything that they could fetch from any reachable
// replica. Transactions in a relay log count if they are going to be applied.
func (p *planner) isComplete(c *Candidate) bool {
	if c.CannotServeReason != "" {
		return false
	}
	return !slices.ContainsFunc(p.candidates.Reachable(), func(other *Candidate) bool {
		return other.CannotServeReason == "" && !c.Missing(other.Expected, c.Expected).IsEmpty()
	})
}

// whyNotApplying returns why a replica will not apply its relay log unless an operator intervenes. It returns the zero
// Finding if nothing is in the way.
func (p *planner) whyNotApplying(c *Candidate) Finding {
	src := c.Observation.Source()
	switch {
	case src == nil:
		return Finding{}
	case src.Applier.Running != state.ThreadRunning:
		return p.stoppedApplier(c)
	case c.state.Has(state.TransactionsSkipped):
		skipped := Finding{Value: "skipped", Reason: c.Name + " has skipped transactions"}
		if p.assumesLivePrimary() {
			skipped.Fix = "run `resilver rebuild` on " + c.Name
		}
		return skipped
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
