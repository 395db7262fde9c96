package policy

import (
	"time"

	"resilver/config"
	"resilver/watchdog/model"
)

// Policy is what the operator allows: the keys of policy and donor as config/policy.go and
// config/config.go have them, and what else a decision needs of this node. All times are wall time.
type Policy struct {
	config.Policy
	Donor         config.Donor
	ObserveReason string        // why a node that was told to heal only observes, until that is mended
	Exclude       bool          // this node is never rebuilt (node.rebuild: false)
	RepairRows    bool          // single rows may be repaired in place of a copy
	MaxReportAge  time.Duration // how old a report may be and still count
}

// ObserveOnly says that it is only said what would be done.
func (p Policy) ObserveOnly() bool { return p.Mode == config.ModeObserve || p.ObserveReason != "" }

// ArchivesErrant says that transactions which only this node has are archived, not refused.
func (p Policy) ArchivesErrant() bool { return p.Errant == config.ErrantArchive }

// WithArchive is the policy of one who has asked for that, if he has, whatever the key says.
func (p Policy) WithArchive(asked bool) Policy {
	if asked {
		p.Errant = config.ErrantArchive
	}
	return p
}

// Limits are the keys that bound rebuilds, as they travel with a request for the lease.
func (p Policy) Limits() model.Budget {
	return model.Budget{NodePerDay: p.Budget.NodePerDay, ClusterPerHour: p.Budget.ClusterPerHour, Cooldown: p.Cooldown}
}
