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

// role returns this node's role and its primary, as gossip shows them.
func (s *Scanner) role() state.RoleVerdict {
	return state.RoleOf(s.opts.Cluster.View(), s.opts.Node, s.opts.MaxReportAge)
}

// awaitProbe waits briefly until the node's role, source and datadir are known. Right after a rebuild or a switchover,
// the last probe may be from before replication was configured, which is no reason to refuse an operator's scan.
func (s *Scanner) awaitProbe(ctx context.Context) {
	_ = retry.Until(ctx, probeWait, probePollInterval, func() (bool, error) {
		role := s.role()
		obs := s.opts.LastObservation()
		knownReplica := role.Primary != "" && obs.Source() != nil && s.opts.DataID() != ""
		return knownReplica || role.Role == state.RolePrimary, nil
	})
}

// disabledReason returns why this node cannot be scanned in its current state, or "" if it can.
func (s *Scanner) disabledReason() string {
	obs := s.opts.LastObservation()
	observed := state.FromObservation(obs)

	switch {
	case s.role().Role == state.RolePrimary:
		return s.opts.Node + " is the primary; only replicas are scanned"
	case !obs.Reachable:
		return "mysqld on " + s.opts.Node + " does not respond"
	case obs.Source() == nil:
		return s.opts.Node + " is not a replica with exactly one source"
	case observed.Has(state.Filtered):
		return s.opts.Node + " has replication filters, so it is expected to differ from the primary"
	case observed.Has(state.Delayed):
		return s.opts.Node + " is a delayed replica, so it is expected to differ from the primary"
	}
	return ""
}

// currentPrimary returns the name of the primary to compare with. It returns "" without an error if this node cannot be
// scanned, for example because it is the primary itself. An error means that the scan must wait.
func (s *Scanner) currentPrimary() (string, error) {
	if s.disabledReason() != "" {
		return "", nil
	}

	role := s.role()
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

// checkConflicts returns an error if the scan must wait for a rebuild or a row repair. It must wait while this node is
// being rebuilt, or has an unfinished repair. It must also wait while any node holds the cluster's rebuild lease, with
// two exceptions: urgent comparisons after a crash or a repair, and row repairs that are allowed during a rebuild.
func (s *Scanner) checkConflicts() error {
	if !s.opts.Idle() {
		return compare.ErrRebuilding
	}
	if lease := s.opts.Leases.State().ActiveLease(); lease != nil && !s.urgent() && !s.mayRepairDuringRebuild() {
		return fmt.Errorf("%s holds the rebuild lease (trigger: %s)", lease.Holder, lease.Trigger)
	}
	if condition := repair.DataCondition(s.opts.Datadir()); condition != nil && condition.ID == state.RepairUnfinished {
		return errors.New(condition.Detail())
	}
	return nil
}

// mayRepairDuringRebuild reports whether this node should examine and repair differing rows although another node is
// being rebuilt. Routine comparisons wait for such a rebuild, but repairs need not. Three things must be true. The
// cluster's rebuild lease is held. Nothing prevents this node from getting a lease for a row repair. Some known
// differing rows are due for a recheck.
func (s *Scanner) mayRepairDuringRebuild() bool {
	cluster := s.opts.Leases.State()
	if cluster.ActiveLease() == nil || cluster.RepairLeaseBlocker(s.opts.Node) != "" {
		return false
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.stored.Differences, func(d *difference) bool { return d.due(time.Now()) })
}
