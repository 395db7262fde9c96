package role

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// OverridableGuards returns the ids of the safety checks that an operator may skip with `resilver switch --override`.
func OverridableGuards() []string { return append(promotion.OverridableGuards(), guardFenced) }

// switchoverFacts is the state of the cluster from which a switchover is planned.
type switchoverFacts struct {
	self           string // this node, the old primary
	candidate      string
	nodes          []string // all nodes, sorted
	statuses       map[string]peerResult[model.SwitchoverStatus]
	primaryNow     state.Observation    // observed after the replicas, so it includes all that they have received
	consensus      model.ConsensusState // the Raft document
	view           state.View
	startsReadOnly peerResult[bool] // whether the old primary would restart read-only
	drainTimeout   time.Duration
	forShutdown    bool
}

// switchoverStatusTimeout bounds a node's answer, which includes a test login at the candidate.
const switchoverStatusTimeout = 10 * time.Second

// rebuildingStatusTimeout replaces it for a node that is being rebuilt, whose server may hang.
const rebuildingStatusTimeout = 2 * time.Second

// planSwitchover chooses the replica to promote, and evaluates the safety checks. The other nodes test whether they can
// log in to that replica with their replication account. Only the top-ranked replica is tested. A failed login can
// change the ranking, in which case the new top replica is tested.
func (r *Reconciler) planSwitchover(
	ctx context.Context, record *state.PrimaryRecord, req model.SwitchoverRequest,
) (*switchoverFacts, model.SwitchoverResult, error) {
	view := r.opts.View()
	replicas := view.NamesWhere(func(name string, _ state.NodeView) bool { return name != view.Self })
	if len(replicas) == 0 {
		none := model.Guard{
			ID:      promotion.GuardCandidate,
			Want:    "a replica",
			Verdict: model.Fail,
			Reason:  "there is no other node",
			Hint:    "add a replica: docs/nodes.md",
		}
		return nil, model.SwitchoverResult{From: record.Node, Guards: []model.Guard{none}}, nil
	}

	var facts *switchoverFacts
	var ranking promotion.Ranking
	repointErrors := map[string]map[string]string{} // by replica, then by candidate
	tried := map[string]bool{}
	for next := cmp.Or(req.To, replicas[0]); ; {
		facts = r.gatherFacts(ctx, view, next, req.ForShutdown)
		var err error
		ranking, err = promotion.Rank(facts.rankingInput(r.opts.MaxLag(), req, repointErrors))
		if err != nil {
			return nil, model.SwitchoverResult{From: record.Node}, fmt.Errorf("compare the replicas' GTIDs: %w", err)
		}

		// If no replica has answered, the others may only have been waiting for their test login at a dead one.
		best := ranking[0].Name
		isWorthTrying := func(name string) bool { return name != next && !tried[name] && view.Nodes[name].Alive }
		if i := slices.IndexFunc(replicas, isWorthTrying); i >= 0 && ranking[0].UnreachableReason != "" {
			best = replicas[i]
		}

		// Lag may change the order at each round, so no node is tried more than twice.
		if req.To != "" || best == next || tried[next] {
			break
		}
		tried[next] = true
		next = best
	}

	facts.startsReadOnly.value, facts.startsReadOnly.err = r.opts.ServiceManager.CanStartReadOnly(ctx, facts.primaryNow)
	chosen := ranking.ByName(facts.candidate)
	if chosen == nil { // the request names this node
		return nil, model.SwitchoverResult{From: record.Node}, model.ErrStateChanged
	}

	result := model.SwitchoverResult{
		From:   record.Node,
		To:     facts.candidate,
		Guards: append(facts.clusterGuards(), chosen.Guards...),
	}
	if req.To == "" {
		result.Ineligible = ranking.Filter(func(c *promotion.Candidate) bool { return c != chosen }).Refused()
	}
	if chosen.Eligible() {
		result.Steps = facts.steps(req.Force)
		result.Warnings = append(facts.warnings(), r.exceptionWarnings(ctx, req)...)
		if warning := view.UnmanagedWarning(view.UnmanagedReplicas(&facts.primaryNow), facts.candidate); warning != "" {
			result.Warnings = append(result.Warnings, warning)
		}
	}
	return facts, result, nil
}

// gatherFacts collects what a switchover to the replica named candidate is planned from: the status of every node, the
// Raft state and a fresh probe of this primary. The nodes also test whether they can log in to that replica with their
// replication account.
func (r *Reconciler) gatherFacts(ctx context.Context, view state.View, candidate string, forShutdown bool) *switchoverFacts {
	f := &switchoverFacts{self: r.opts.Node, candidate: candidate, nodes: view.Names(), consensus: r.opts.Consensus.State()}
	f.view = view
	f.forShutdown = forShutdown
	f.drainTimeout = r.opts.DrainTimeout()
	if forShutdown {
		f.drainTimeout = min(f.drainTimeout, shutdownDrainTimeout)
	}

	f.statuses = askAll(f.nodes, func(node string) (model.SwitchoverStatus, error) {
		timeout := switchoverStatusTimeout
		if forShutdown && view.Nodes[node].Alive {
			timeout = shutdownStatusTimeout
		} else if forShutdown {
			timeout = shutdownDeadNodeTimeout
		}
		if f.isRebuilding(node) {
			timeout = min(timeout, rebuildingStatusTimeout)
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return r.peer(node).SwitchoverStatus(ctx, candidate)
	})
	f.primaryNow = r.opts.Server.Observe(ctx)
	return f
}

// clusterGuards evaluates the safety checks of a switchover that do not depend on the candidate.
func (f *switchoverFacts) clusterGuards() []model.Guard {
	return evaluateGuards([]guardCheck{
		{id: "lease", want: "free, or held only for copying", check: f.checkClusterIdle},
		{id: "primary", want: "writable, with no source", check: f.checkPrimary},
		{id: "starts-closed", want: "read-only after its next start", check: f.checkStartsReadOnly},
	})
}

// primaryStatus returns a copy of the status that this node, the current primary, reported when the switchover was
// planned.
func (f *switchoverFacts) primaryStatus() *model.SwitchoverStatus {
	return new(f.statuses[f.self].value)
}

// nodesWhere returns the reachable nodes whose status matches.
func (f *switchoverFacts) nodesWhere(matches func(node string, s *model.SwitchoverStatus) bool) []string {
	return slices.DeleteFunc(slices.Clone(f.nodes), func(node string) bool {
		answer := f.statuses[node]
		return answer.err != nil || !matches(node, &answer.value)
	})
}

// reachableNodes returns the nodes that reported their status when the switchover was planned.
func (f *switchoverFacts) reachableNodes() []string {
	return f.nodesWhere(func(string, *model.SwitchoverStatus) bool { return true })
}

// nodesToRepoint returns the reachable nodes that will replicate from the new primary after the switchover.
func (f *switchoverFacts) nodesToRepoint() []string {
	return f.nodesWhere(func(node string, s *model.SwitchoverStatus) bool { return s.WillRepoint && node != f.candidate })
}

// checkClusterIdle is the safety check that no other operation conflicts with a switchover. It returns the observed
// value and, on failure, the reason and a fix. It fails while the sidecars run different releases, during another role
// change, and during a row repair. It also fails if the operation that holds the cluster's rebuild lease cannot
// continue through a switchover. A rebuild that is only cloning data can continue.
func (f *switchoverFacts) checkClusterIdle() (value, reason, hint string) {
	switch cluster := f.consensus; {
	case len(cluster.AwaitingUpgrade) > 0:
		return "mixed releases", state.UpgradePendingMessage(cluster.AwaitingUpgrade), "upgrade the sidecars"
	case len(cluster.Downgraded) > 0:
		return "mixed releases", state.OutdatedSidecarMessage(cluster.Downgraded[0]), "upgrade the sidecars"
	case cluster.Primary.ChangeInProgress():
		return "a switchover", cluster.Primary.RoleChange.Condition().Message(), "wait for it to finish; `resilver status` shows its progress"
	case cluster.RepairLease != nil:
		return blockedByLease(cluster.RepairLease, cluster.RepairLease.Holder+" is repairing rows")
	case cluster.Lease != nil:
		if blocker := cluster.Lease.SwitchoverBlocker(f.forShutdown); blocker != "" {
			return blockedByLease(cluster.Lease, blocker)
		}
		return "held by " + cluster.Lease.Holder + ", which may continue", "", ""
	}
	return "free", "", ""
}

// blockedByLease builds the result of the safety check that fails because a rebuild or repair lease blocks a
// switchover. blocker says what the lease's holder is doing. The hint suggests `resilver cancel`, except for a restart
// of mysqld, a checksum scan, or work that is in model.PhaseCritical.
func blockedByLease(lease *model.LeaseInfo, blocker string) (value, reason, hint string) {
	hint = "wait for it to finish; `resilver status` shows its progress"
	if lease.Phase != model.PhaseCritical && lease.Kind() != state.KindRestart && lease.Kind() != state.KindScanRepair {
		hint = "wait for it to finish, or run `resilver cancel` on " + lease.Holder
	}
	return "held", fmt.Sprintf("%s (%s, %s)", blocker, lease.Trigger, lease.ID), hint
}

// restrictingRebuildLease returns the cluster's rebuild lease if it restricts the choice of the new primary, and
// otherwise nil. The lease names the node that is being rebuilt and its donor. A backup or a test rebuild also takes
// that lease, but replaces no data. A switchover for a shutdown ignores such a lease.
func (f *switchoverFacts) restrictingRebuildLease() *model.LeaseInfo {
	if lease := f.consensus.Lease; lease != nil && !lease.YieldsToShutdown(f.forShutdown) {
		return lease
	}
	return nil
}

// isRebuilding reports whether a rebuild is replacing the node's data. The switchover does not depend on that node.
func (f *switchoverFacts) isRebuilding(node string) bool {
	lease := f.consensus.Lease
	return lease != nil && lease.Holder == node && lease.ReplacesData()
}

// backupRecipient returns the node that is being cloned from donor with a backup tool, or is about to be. Such a tool
// holds a backup lock on the donor. It returns "" if there is no such node, if the transfer is over, or if the clone
// uses MySQL's clone plugin, which holds no backup lock. A recipient that does not respond is still returned, because
// it may still be receiving.
func (f *switchoverFacts) backupRecipient(donor string) string {
	lease := f.restrictingRebuildLease()
	if lease == nil || lease.Donor != donor {
		return ""
	}

	progress := f.statuses[lease.Holder].value.Report.Progress
	if progress == nil {
		progress = f.view.Nodes[lease.Holder].Progress
	}
	if progress != nil && (progress.Method == clonePlugin || slices.Index(state.Steps(), progress.Step) > slices.Index(state.Steps(), state.StepStage)) {
		return ""
	}
	return lease.Holder
}

// clonePlugin is the clone method that uses MySQL's CLONE.
const clonePlugin = "clone"

// checkPrimary is the safety check that this server is the recorded primary, is writable, and does not replicate. It
// returns the observed value and, on failure, the reason and a fix. It also fails for a member of a replication group,
// and while a backup lock would keep the server from becoming a replica.
func (f *switchoverFacts) checkPrimary() (value, reason, hint string) {
	obs := f.primaryStatus().Observation
	err := f.statuses[f.self].err
	switch {
	case err != nil:
		return "unknown", f.self + ": " + err.Error(), "fix that error; if the primary has failed, run `" + state.ForceCommand + "`, or promote a replica manually (docs/failover.md)"
	case obs.ServerUUID != f.consensus.Primary.ServerUUID:
		return "another server", f.self + " is not the server that was recorded as the primary", "run `resilver accept --role-only " + quote.Shell(f.self) + "`"
	case !obs.Writable():
		return "read-only", f.self + " is read-only", "run `resilver open` on " + f.self
	case obs.External != nil:
		reason = f.self + " replicates from " + obs.External.Address() + ", outside the cluster, and that channel would not move"
		return "has a source", reason, "stop that channel, note its position and remove it (docs/external-source.md)"
	case len(obs.Sources) > 0:
		return "has a source", f.self + " has a source itself", "run `STOP REPLICA; RESET REPLICA ALL` on " + f.self
	case obs.Flavor == "mysql" && !f.forShutdown && f.backupRecipient(f.self) != "":
		// XtraBackup's lock rejects STOP REPLICA and blocks ALTER EVENT. MariaDB's does neither while it copies tables.
		recipient := f.backupRecipient(f.self)
		reason = f.self + " holds a backup lock as the donor of " + recipient + ", and could not become a replica"
		return "locked", reason, "wait until " + recipient + " has received its clone, or run `resilver cancel` on " + recipient
	case obs.GroupMember:
		return "in a group", f.self + " is a member of a replication group", "change the primary with the replication group's own tools"
	}
	return f.self, "", ""
}

const startReadOnlyHint = "add `read_only=ON` (MySQL: `super_read_only=ON`) to the primary's option file, and remove any `read_only` set with `SET PERSIST`"

// checkStartsReadOnly is the safety check that a restart would not make the old primary writable beside the new one. It
// returns the observed value and, on failure, the reason and a fix. The value "open" means writable, and "closed" means
// read-only.
func (f *switchoverFacts) checkStartsReadOnly() (value, reason, hint string) {
	switch {
	case f.startsReadOnly.err != nil:
		return "unknown", "cannot determine whether " + f.self + " starts read-only: " + f.startsReadOnly.err.Error(), "run `resilver doctor` on " + f.self
	case !f.startsReadOnly.value:
		return "open", "after its next start " + f.self + " would be writable, which risks split brain", startReadOnlyHint
	}
	return "closed", "", ""
}

// roleChange builds the description of this switchover that is stored in the primary record when it begins.
func (f *switchoverFacts) roleChange(record *state.PrimaryRecord, requestedBy string) state.RoleChange {
	settings := f.primaryStatus().PrimarySettings
	change := state.RoleChange{
		StartEpoch:      record.Epoch,
		Stage:           state.StageDemoting,
		From:            record.Node,
		FromServer:      record.ServerUUID,
		To:              f.candidate,
		By:              requestedBy,
		FromWasPromoted: record.PromotedByResilver(),
		Events:          settings.Events,
		SemiSync:        settings.SemiSync,
	}
	if change.SemiSync == nil {
		return change
	}

	// The old primary joins the semi-sync replicas. An unreachable node stays one if it was recorded as one.
	usesSemiSync := func(_ string, status *model.SwitchoverStatus) bool { return status.Observation.SemiSync.Replica }
	change.SemiSyncReplicas = append(f.nodesWhere(usesSemiSync), f.self)
	for _, node := range f.nodes {
		if f.statuses[node].err != nil && record.RoleChange != nil && slices.Contains(record.RoleChange.SemiSyncReplicas, node) {
			change.SemiSyncReplicas = append(change.SemiSyncReplicas, node)
		}
	}

	change.SemiSyncReplicas = slices.Compact(slices.Sorted(slices.Values(change.SemiSyncReplicas)))
	return change
}

// steps describes the switchover for the operator.
func (f *switchoverFacts) steps(force bool) []string {
	settings := f.primaryStatus().PrimarySettings
	steps := []string{"wait until " + f.candidate + " has caught up, then block new rebuilds and datadir swaps"}
	addIf := func(applies bool, format string, args ...any) {
		if applies {
			steps = append(steps, fmt.Sprintf(format, args...))
		}
	}

	addIf(len(settings.Events) > 0, "disable the events on %s (%d)", f.self, len(settings.Events))
	addIf(f.drainTimeout > 0, "tell load balancers to drain %s, and give running transactions up to %s to finish", f.self, f.drainTimeout)
	addIf(!force, "set %s read-only and disconnect its clients", f.self)
	addIf(force, "%s", fenceStep(f.self))
	addIf(len(settings.Privileged) > 0, "block all writes on %s for %s, because some connected accounts bypass read_only", f.self, readLockHold)
	addIf(true, "wait until %s has applied everything, and record it as the primary; any earlier failure makes %s writable again", f.candidate, f.self)
	addIf(true, "repoint %s to %s", strings.Join(f.nodesToRepoint(), ", "), f.candidate)
	addIf(settings.SemiSync != nil, "move the semi-sync source role from %s to %s, and wait for semi-sync replicas", f.self, f.candidate)
	addIf(true, "make %s writable and remove its source", f.candidate)
	addIf(len(settings.Events) > 0, "enable these events on %s", f.candidate)
	for _, node := range f.nodes {
		addIf(f.isRebuilding(node), "%s continues its rebuild, and will replicate from %s", node, f.candidate)
		addIf(f.statuses[node].err != nil && !f.isRebuilding(node), "%s is unreachable and will be repointed when it returns", node)
	}
	return steps
}

// warnings returns a warning that names the connected accounts which bypass read_only, and so could keep writing to the
// old primary. It returns nil if there are none.
func (f *switchoverFacts) warnings() []string {
	settings := f.primaryStatus().PrimarySettings
	if len(settings.Privileged) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("read_only does not stop these connected accounts: %s. If they reconnect to %s after the switchover, their writes succeed there and never reach %s. Fix: run `%s` on the primary, then reconnect these clients.",
		strings.Join(settings.Privileged, ", "), f.self, f.candidate, model.RevokeReadOnlyBypass(settings.Grantees))}
}
