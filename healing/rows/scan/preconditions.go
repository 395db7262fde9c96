package scan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/rows/compare"
	"resilver/healing/rows/repair"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	probeWait         = 5 * time.Second
	probePollInterval = 100 * time.Millisecond
)

// awaitProbe waits briefly until the node's role, source and datadir are known. Right after a rebuild or a switchover,
// the last probe may be from before replication was configured, which is no reason to refuse an operator's scan.
func (s *Scanner) awaitProbe(ctx context.Context) {
	_ = retry.Until(ctx, probeWait, probePollInterval, func() (bool, error) {
		role := state.RoleOf(s.opts.Cluster.View(), s.opts.Node, s.opts.MaxReportAge)
		obs := s.opts.LastObservation()
		knownReplica := role.Primary != "" && obs.Source() != nil && s.opts.DataID() != ""
		return knownReplica || role.Role == state.RolePrimary, nil
	})
}

// disabledReason says why this node's rows are not compared, for as long as it is as it is; empty: they
// are, if anything asks for it.
func (s *Scanner) disabledReason() string {
	obs := s.opts.LastObservation()
	switch is := state.FromObservation(obs); {
	case state.RoleOf(s.opts.Cluster.View(), s.opts.Node, s.opts.MaxReportAge).Role == state.RolePrimary:
		return s.opts.Node + " is the primary; only replicas are scanned"
	case !obs.Reachable:
		return "mysqld on " + s.opts.Node + " does not respond"
	case obs.Source() == nil:
		return s.opts.Node + " is not a replica with exactly one source"
	case is.Has(state.Filtered):
		return s.opts.Node + " has replication filters, so it is expected to differ from the primary"
	case is.Has(state.Delayed):
		return s.opts.Node + " is a delayed replica, so it is expected to differ from the primary"
	}
	return ""
}

// currentPrimary is whom to compare with now, empty for nobody; an error says what it waits for.
func (s *Scanner) currentPrimary() (string, error) {
	if s.disabledReason() != "" {
		return "", nil
	}
	role := state.RoleOf(s.opts.Cluster.View(), s.opts.Node, s.opts.MaxReportAge)
	if role.Role != state.RoleReplica || role.Primary == "" {
		return "", errors.New("the primary is not known")
	}
	if !state.FromObservation(s.opts.LastObservation()).Replicates() {
		return "", errors.New(s.opts.Node + " is not replicating")
	}
	if s.opts.DataID() == "" {
		return "", errors.New("the datadir of " + s.opts.Node + " has not been identified yet")
	}
	return role.Primary, s.checkConflicts()
}

// checkConflicts is what a comparison would be in the way of.
func (s *Scanner) checkConflicts() error {
	if !s.opts.Idle() {
		return compare.ErrRebuilt
	}
	if l := s.opts.Leases.State().ActiveLease(); l != nil && !s.urgent() && !s.repairsBesideRebuild() {
		return fmt.Errorf("%s holds the rebuild lease (trigger: %s)", l.Holder, l.Trigger)
	}
	if d := repair.DataCondition(s.opts.Datadir()); d != nil && d.ID == state.RepairUnfinished {
		return errors.New(d.Detail())
	}
	return nil
}

// repairsBesideRebuild reports whether known differences are due for a repair that need not wait for another node's
// rebuild. Routine comparisons do wait.
func (s *Scanner) repairsBesideRebuild() bool {
	cluster := s.opts.Leases.State()
	if cluster.ActiveLease() == nil || cluster.RepairLeaseBlocker(s.opts.Node) != "" {
		return false
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.stored.Differences, func(d *difference) bool { return d.due(time.Now()) })
}
