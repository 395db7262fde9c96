package policy

import (
	"time"

	"resilver/config"
	"resilver/watchdog/model"
)

// Policy is the configuration that decisions depend on: the policy and donor sections, and a few settings of the
// local node. All durations are wall time.
type Policy struct {
	config.Policy
	Donor         config.Donor
	ObserveReason string        // why heal mode was requested but is not in effect yet
	Exclude       bool          // never rebuild this node (node.rebuild: false)
	RepairRows    bool          // row repair may replace a full rebuild
	MaxReportAge  time.Duration // older gossip reports are stale
}

// ObserveOnly reports whether resilver only reports what it would do.
func (p Policy) ObserveOnly() bool { return p.Mode == config.ModeObserve || p.ObserveReason != "" }

// ArchivesErrant reports whether errant transactions are archived instead of blocking a rebuild.
func (p Policy) ArchivesErrant() bool { return p.Errant == config.ErrantArchive }

// WithArchive returns a copy of p. If forceArchive is true, the copy archives errant transactions, whatever the
// configuration key policy.errant says.
func (p Policy) WithArchive(forceArchive bool) Policy {
	if forceArchive {
		p.Errant = config.ErrantArchive
	}
	return p
}

// Limits returns the rebuild rate limits in the form that a lease request carries.
func (p Policy) Limits() model.Budget {
	return model.Budget{
		NodePerDay:     p.Budget.NodePerDay,
		ClusterPerHour: p.Budget.ClusterPerHour,
		Cooldown:       p.Cooldown,
	}
}
