package promotion

import "resilver/watchdog/state"

// sharedSchemaDifference returns the warning for a failover that promotes c although the schema check has failed on it.
// That is allowed if all replicas, and at least two, report the same difference. The check itself is then likely to be
// wrong, or the primary has objects that it never logged. Either way no replica is better, and a refusal would leave
// the cluster without a primary. In any other case the result is the zero Finding.
//
// Delayed and filtered replicas do not count, because they do not run the check. An unreachable one does: it may be
// intact.
func (p *planner) sharedSchemaDifference(c *Candidate) Finding {
	difference := reportedDifference(c)
	if p.Purpose != Failover || difference.ID == "" {
		return Finding{}
	}

	checked := p.candidates.Filter(func(replica *Candidate) bool {
		return !replica.state.Has(state.Delayed) && !replica.state.Has(state.Filtered)
	})
	disagrees := func(replica *Candidate) bool {
		return !sameDifference(difference, reportedDifference(replica))
	}
	if len(checked) < 2 || checked.First(disagrees) != nil {
		return Finding{}
	}

	finding := Finding{
		Value: string(state.ObjectsMissing),
		Reason: c.Name + " may lack tables, indexes or routines of " + difference.Node + " (objects-missing), which does not " +
			"block a failover because all replicas show the same difference; the resilver log on " + c.Name + " names the objects",
	}
	if p.assumesLivePrimary() {
		finding.Fix = difference.HintOn(c.Name)
	}
	return finding
}

// reportedDifference returns the result of a replica's schema check, or the zero Condition if that has passed. It does
// not use c.state, in which other text can replace the list of objects if the replica runs another release.
func reportedDifference(c *Candidate) state.Condition {
	return c.Report.ReportedState().Get(state.ObjectsMissing)
}

// sameDifference reports whether two results of the schema check list the same objects of the same primary.
func sameDifference(a, b state.Condition) bool {
	sameDigest := a.Digest == b.Digest || a.Digest == "" || b.Digest == ""
	return a.ID == b.ID && a.Node == b.Node && a.Quoted == b.Quoted && sameDigest
}

// checkSchema fails if the replica has a schema difference that all replicas share. checkConditions handles any other.
func (*planner) checkSchema(c *Candidate) Finding { return c.SchemaDifference }
