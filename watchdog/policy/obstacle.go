package policy

import (
	"slices"

	"resilver/watchdog/model"
)

// BackupObstacle returns what an operator must remove before this node can take a backup. If the decision shows nothing,
// open lists the safety checks that did not pass, behind which an obstacle may be hidden.
func BackupObstacle(d model.Decision) (obstacle model.BackupObstacle, open []model.Guard) {
	open = model.Failing(d.Guards)
	if slices.ContainsFunc(open, func(g model.Guard) bool { return g.ID == "not-primary" }) {
		// The other checks presume a replica.
		open = slices.DeleteFunc(open, func(g model.Guard) bool { return g.ID != "disk-space" })
	}
	// Other checks fail as a consequence: a former primary, for example, has no replication channel.
	if slices.ContainsFunc(open, func(g model.Guard) bool { return SpecOf(g.ID).AboutState }) {
		return obstacle, open
	}

	noSuitableDonor := len(d.Donors) > 0 && !slices.ContainsFunc(d.Donors, func(c model.Candidate) bool { return !c.Unsuitable })
	for _, g := range open {
		if g.Verdict == model.Fail && (SpecOf(g.ID).Clears == byOperator || g.ID == "donor" && noSuitableDonor) {
			return model.BackupObstacle{ID: g.ID, Reason: "safety check " + g.ID + ": " + g.Reason, Fix: g.Hint}, nil
		}
	}

	if bestDonor(d.Donors) != "" && len(d.Donors[0].ExternalTablespaces) > 0 {
		return model.BackupObstacle{
			ID:     "external-tablespaces",
			Reason: "a backup would lack " + model.AbbreviateList(d.Donors[0].ExternalTablespaces) + ", stored outside the donor's datadir",
			Fix:    "move those tables into the datadir; or use the server's own backup tool, and remove backup.schedule",
		}, nil
	}
	return obstacle, open
}
