package doctor

import (
	"maps"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// SemiSync holds the facts about managed semi-sync.
type SemiSync struct {
	Mode   state.SemiSyncMode     // policy.semi_sync on this node
	Record *state.ManagedSemiSync // nil until that has taken effect
	// Nodes has an entry for every member. If a member did not respond, its entry lists that as an obstacle.
	Nodes map[string]model.SemiSyncStatus
}

// Wanted reports whether resilver is meant to manage semi-sync. That is so if it already does, or if the configuration
// key policy.semi_sync is "auto" or "strict" on this node.
func (s SemiSync) Wanted() bool {
	return s.Record.InUse() || s.Mode == state.SemiSyncAuto || s.Mode == state.SemiSyncStrict
}

// Request returns what to ask the nodes in order to fill in s.Nodes. The names of the plugins are those of the primary,
// or of the local server if live lacks the primary.
func (s SemiSync) Request(live map[string]LiveState, primary string, local state.Observation) model.SemiSyncRequest {
	request := model.SemiSyncRequest{ListObstacles: true, Mode: s.Mode, OldNames: local.SemiSync.OldNames()}
	if s.Record != nil {
		request.Mode = s.Record.Mode
	}
	if ofPrimary, known := live[primary]; known {
		request.OldNames = ofPrimary.SemiSync.OldNames()
	}
	return request
}

// DurabilityObstacles returns the settings of a server that could make it lose acknowledged commits in a crash.
func DurabilityObstacles(node string, settings map[string]string) (obstacles []model.SemiSyncObstacle) {
	for _, r := range requirements {
		if name, value := r.find(settings); name != "" && !r.semiSync && !r.isMetBy(value) {
			obstacles = append(obstacles, model.SemiSyncObstacle{Reason: name + " is " + value + " on " + node, Fix: r.fix(name, node)})
		}
	}
	return obstacles
}

// checkManagedSemiSync adds findings on what prevents semi-sync replication on any node, and on whether semi-sync
// protects commits now. It returns true if a failover would be lossless. It is for clusters in which resilver manages
// semi-sync, because the configuration key policy.semi_sync is "auto" or "strict".
func (f *Findings) checkManagedSemiSync(facts Facts) bool {
	const id = "semi-sync"
	record := facts.SemiSync.Record // the semi-sync state in Raft; nil until resilver manages semi-sync
	findingsBefore := len(*f)

	consequence := "policy.semi_sync cannot take effect"
	if record != nil {
		consequence = "lossless failover is at risk"
	}
	for _, node := range slices.Sorted(maps.Keys(facts.SemiSync.Nodes)) {
		for _, obstacle := range facts.SemiSync.Nodes[node].Obstacles {
			f.Warn(id, consequence+", because "+obstacle.Reason, obstacle.Fix)
		}
	}
	unobstructed := len(*f) == findingsBefore

	switch {
	case record == nil && !facts.Failover.Auto:
		f.Warn(id, "policy.semi_sync has no effect without automatic failover", "run `resilver config set policy.failover=auto`")
	case record == nil && unobstructed:
		f.Pass(id, "nothing is in the way of policy.semi_sync; it takes effect when the primary has this setting and automatic failover is active")
	case record == nil:
		// The obstacles have been reported above.
	case record.Protected():
		f.Pass(id, "resilver manages semi-sync (%s): every acknowledged commit is on at least %d replica(s)%s", record.Mode, record.Guaranteed, facts.Failover.Exceptions.Caveat())
	default:
		f.Warn(id, "writes are unprotected and automatic failover is suspended, because "+record.UnprotectedReason(), "`resilver status` names the fix")
	}

	if record != nil {
		f.explainNonAcknowledgers(facts)
	}
	return record.Protected() && unobstructed
}

// explainNonAcknowledgers adds a finding with the reason for each replica that is not eligible to send semi-sync
// acknowledgements. Such a finding normally passes, because replicas are delayed or filtered deliberately. It becomes a
// warning if no replica sends acknowledgements.
func (f *Findings) explainNonAcknowledgers(facts Facts) {
	for _, node := range slices.Sorted(maps.Keys(facts.SemiSync.Nodes)) {
		status := facts.SemiSync.Nodes[node]
		if node == facts.primary() || status.Acknowledging || status.IneligibleReason == "" {
			continue
		}

		text := node + " does not acknowledge commits, because it " + status.IneligibleReason
		if len(facts.SemiSync.Record.Active()) > 0 {
			f.Pass("semi-sync", "%s", text)
		} else {
			f.Warn("semi-sync", text, "change that on "+node+", or bring another replica back")
		}
	}
}
