package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// The safety checks that an operator may override.
const (
	guardNodesUp     = "nodes-up"
	guardKeepServing = "keep-serving"
	guardSemiSync    = "semi-sync"
	guardOptionFiles = "option-files"
)

const memoryTablesTimeout = 2 * time.Second

// OverridableGuards returns the ids of the safety checks of a restart that an operator may skip with --override.
func OverridableGuards() []string {
	return []string{guardNodesUp, guardKeepServing, guardSemiSync, guardOptionFiles}
}

// facts holds the state of this node and the cluster, which the safety checks of a restart evaluate.
type facts struct {
	node         string
	self         state.Observation
	cluster      model.ConsensusState
	view         state.View
	maxReportAge time.Duration
	keepServing  int
	restarting   bool // a restart of this node is running

	primary    state.Observation
	primaryErr error

	validatedUpTo     string // the option after which the others could not be validated, if any
	optionsErr        error
	lostSettings      []model.LostSetting
	startsReadOnly    bool
	startsReadOnlyErr error
	memoryTables      []model.TableName
	memoryTablesErr   error
}

// gatherCluster reads the current state of Raft, gossip, the primary and this node's mysqld for the safety checks.
// Unlike gather, it omits the slow checks, such as those of the option files.
func (m *Manager) gatherCluster(ctx context.Context) *facts {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	confirmed := m.opts.Leases.ReadBarrier(ctx) == nil
	f := &facts{
		node:         m.opts.Node,
		cluster:      m.opts.Leases.State(),
		view:         m.opts.View(),
		maxReportAge: m.opts.MaxReportAge,
		keepServing:  m.opts.Config().Policy.KeepServing,
		restarting:   m.current().Running(),
	}
	f.cluster.Quorum = f.cluster.Quorum && confirmed

	if record := f.cluster.Primary; record != nil && record.Node != f.node {
		var peer model.PeerState
		peer, f.primaryErr = m.opts.PeerState(ctx, record.Node)
		f.primary = peer.Observation
	}
	f.self = m.opts.Server.Observe(context.WithoutCancel(ctx))
	if f.isPrimary() {
		f.primary = f.self
	}
	return f
}

// gather collects everything that the safety checks of a restart need: the state of the cluster, MEMORY tables,
// and whether mysqld would start correctly with its option files.
func (m *Manager) gather(ctx context.Context) *facts {
	// This only adds a warning. It comes first and gets little time, because it is slow with many tables.
	listCtx, cancel := context.WithTimeout(ctx, memoryTablesTimeout)
	memoryTables, listErr := m.opts.Server.MemoryTables(listCtx)
	cancel()

	f := m.gatherCluster(ctx)
	f.memoryTables = memoryTables
	f.memoryTablesErr = listErr
	if f.self.Reachable {
		f.validatedUpTo, f.optionsErr = m.opts.Instance.ValidateOptions(ctx, f.self)
		if f.optionsErr == nil {
			f.lostSettings, f.optionsErr = m.opts.Instance.LostSettings(ctx, f.self)
		}
		f.startsReadOnly, f.startsReadOnlyErr = m.opts.Instance.CanStartReadOnly(ctx, f.self)
	}
	return f
}

func (f *facts) isPrimary() bool { return f.cluster.Primary != nil && f.cluster.Primary.Node == f.node }

// finding is the result of one safety check, which has failed if there is a reason.
type finding struct {
	value, reason, hint string
	// final means that --override does not apply to this failure.
	final bool
}

// err returns the failure of a safety check as an error with its hint, or nil if the check has passed.
func (f finding) err() error {
	if f.reason == "" {
		return nil
	}
	return hintedError{errors.New(f.reason), f.hint}
}

// requireReplica returns an error unless the cluster has a quorum and a writable primary, no role change is in
// progress, and this node is a read-only replica. It is called again shortly before mysqld is stopped, so that the
// primary is never stopped.
func (f *facts) requireReplica() error {
	return cmp.Or(f.checkQuorum().err(), f.checkPrimary().err(), f.checkReplica(model.RestartRequest{}).err())
}

// evaluate runs the safety checks of a restart, applying the overrides in req, and returns their results and any
// warnings. If there is no writable primary, or this node is not a replica, it omits the checks that depend on that.
func (f *facts) evaluate(req model.RestartRequest) model.RestartCheck {
	var check model.RestartCheck
	passes := func(id, want string, found finding) bool {
		guard := model.Guard{ID: id, Verdict: model.Pass, Value: found.value, Want: want, Reason: found.reason}
		guard.Overridable = slices.Contains(OverridableGuards(), id) && !found.final
		switch {
		case found.reason == "":
		case guard.Overridable && slices.Contains(req.Override, id):
			guard.Reason = "overridden: " + found.reason
		default:
			guard.Verdict, guard.Hint = model.Fail, found.hint
		}
		check.Guards = append(check.Guards, guard)
		return guard.Verdict == model.Pass
	}

	passes("lease", "free", f.checkLease())
	hasPrimary := passes("primary", "writable", f.checkPrimary())
	passes(guardNodesUp, "all other data nodes", f.checkNodesUp())
	if !passes("replica", "a read-only replica", f.checkReplica(req)) || !hasPrimary {
		return check
	}

	passes(guardKeepServing, fmt.Sprintf("at least %d other nodes", f.keepServing), f.checkKeepServing())
	passes(guardSemiSync, "commits do not wait", f.checkSemiSync())
	if passes(guardOptionFiles, "valid", f.checkOptionFiles()) {
		passes("starts-closed", "read-only after its next start", f.checkStartsReadOnly())
	}
	check.Warnings = f.warnings()
	return check
}

const (
	hintWait    = "wait for it to finish; `resilver status` shows its progress"
	hintUpgrade = "upgrade resilver on all nodes"
)

// checkQuorum fails if Raft has no quorum, or a switchover or failover is in progress.
func (f *facts) checkQuorum() finding {
	switch cluster := f.cluster; {
	case !cluster.Quorum:
		return finding{value: "no quorum", reason: model.ErrNoQuorum.Error(), hint: "start the unreachable sidecars; `resilver status` lists them"}
	case cluster.Primary.ChangeInProgress():
		return finding{value: "a role change", reason: cluster.Primary.RoleChange.Condition().Message(), hint: hintWait}
	}
	return finding{value: "free"}
}

// checkLease fails unless this node can take the cluster-wide rebuild lease for a restart. That needs a quorum, no role
// change, no sidecar of an older release, and no running rebuild or restart.
func (f *facts) checkLease() finding {
	quorum := f.checkQuorum()
	switch cluster := f.cluster; {
	case quorum.reason != "":
	case len(cluster.AwaitingUpgrade) > 0:
		return finding{value: "mixed releases", reason: state.UpgradePendingMessage(cluster.AwaitingUpgrade), hint: hintUpgrade}
	case len(cluster.Downgraded) > 0:
		return finding{value: "mixed releases", reason: state.OutdatedSidecarMessage(cluster.Downgraded[0]), hint: hintUpgrade}
	case cluster.Lease != nil:
		reason := fmt.Sprintf("%s holds the rebuild lease (%s, %s)", cluster.Lease.Holder, cluster.Lease.Trigger, cluster.Lease.ID)
		return finding{value: "held", reason: reason, hint: hintWait}
	case f.restarting:
		return finding{value: "held", reason: f.node + " is already being restarted", hint: hintWait}
	}
	return quorum
}

// leaseRefused converts the Raft leader's refusal to grant the rebuild lease into a failed safety check.
func leaseRefused(refusal *model.Refusal) model.Guard {
	return model.Guard{ID: "lease", Verdict: model.Fail, Want: "free", Reason: refusal.Reason, Hint: hintWait}
}

// checkPrimary fails unless the recorded primary is up and writable. A restart may discard this replica's relay log,
// and without the primary that log may be the only copy of acknowledged commits.
func (f *facts) checkPrimary() finding {
	const hint = "first get a writable primary; see `resilver status`"
	switch record := f.cluster.Primary; {
	case record == nil:
		return finding{value: "none", reason: "the cluster has no recorded primary", hint: hint}
	case f.primaryErr != nil:
		return finding{value: "unknown", reason: f.primaryErr.Error(), hint: hint}
	case !f.primary.Writable() || f.primary.ServerUUID != record.ServerUUID:
		return finding{value: "not writable", reason: "the primary " + record.Node + " is down or read-only", hint: hint}
	}
	return finding{value: f.cluster.Primary.Node}
}

// checkReplica fails unless this node is a reachable, read-only replica with one source. In a rolling restart it must
// also be replicating. The primary passes if req says that a switchover comes first.
func (f *facts) checkReplica(req model.RestartRequest) finding {
	switch {
	case !f.self.Reachable:
		reason, hint := f.self.ExplainFailure(f.node, "start or restart it with its service manager on "+f.node)
		return finding{value: "unreachable", reason: reason, hint: hint}
	case f.isPrimary() && req.AfterSwitchover:
		return finding{value: "after the switchover"}
	case f.isPrimary():
		return finding{value: "primary", reason: f.node + " is the primary", hint: "run the command again; it performs a switchover first"}
	case f.self.Writable():
		return finding{value: "writable", reason: f.node + " is writable, so it may have been promoted", hint: "follow the advice of `resilver status` for " + f.node}
	case f.self.Source() == nil:
		return finding{value: "no replica", reason: f.node + " does not replicate from exactly one source", hint: "follow the advice of `resilver status` for " + f.node}
	case f.self.BothThreadsRunning():
		return finding{value: "replicating"}
	case req.Rolling:
		return finding{value: "not replicating", reason: f.node + " is not replicating", hint: "follow the advice of `resilver status`, or restart the nodes one at a time by name"}
	}
	return finding{value: "not replicating"}
}

// otherNodes returns the names of the other data nodes, sorted, and divided into those that pass test and those that do
// not.
func (f *facts) otherNodes(test func(name string) bool) (passing, failing []string) {
	for _, name := range slices.Sorted(slices.Values(f.cluster.DataNodes())) {
		switch {
		case name == f.node:
		case test(name):
			passing = append(passing, name)
		default:
			failing = append(failing, name)
		}
	}
	return passing, failing
}

func listOrNone(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}

// checkNodesUp fails if mysqld or the sidecar is down or restarting on any other data node.
func (f *facts) checkNodesUp() finding {
	up, down := f.otherNodes(func(name string) bool {
		node := f.view.Nodes[name]
		return node.Fresh(f.maxReportAge) && node.Reachable && !node.ReportedState().Has(state.Restarting)
	})

	found := finding{value: listOrNone(up)}
	if len(down) > 0 {
		found.reason = "mysqld or the sidecar is down or restarting on " + listOrNone(down)
		found.hint = "bring that back first (see `resilver status`), or use `--override nodes-up`"
	}
	return found
}

// checkKeepServing fails if too few other nodes are healthy enough to serve clients. The configuration key
// policy.keep_serving sets the minimum.
func (f *facts) checkKeepServing() finding {
	serving, _ := f.otherNodes(func(name string) bool {
		return f.view.StateOf(name, f.cluster.Primary.Node, f.maxReportAge).May(state.CountAsServing) == state.Yes
	})

	found := finding{value: listOrNone(serving)}
	if len(serving) < f.keepServing {
		found.reason = fmt.Sprintf("policy.keep_serving is %d, but the healthy nodes besides %s are: %s", f.keepServing, f.node, found.value)
		found.hint = "heal the other nodes, lower policy.keep_serving, or use `--override keep-serving`"
	}
	return found
}

// acknowledges reports whether this node is a semi-sync replica that acknowledges the primary's commits. If this node
// is the primary, it reports whether the node will be such a replica after a switchover.
func (f *facts) acknowledges() bool {
	if managed := f.cluster.Primary.ManagedSemiSync(); managed != nil {
		return managed.InUse() && (f.isPrimary() || managed.MustAcknowledge(f.node))
	}
	if f.isPrimary() {
		return f.primary.SemiSync.On
	}
	source := f.self.Source()
	return f.primary.SemiSync.On && f.self.SemiSync.Replica && source != nil && source.Receiver.Running == state.ThreadRunning
}

// tooFewAcknowledgers reports whether too few replicas would be left to acknowledge semi-sync commits while this node
// restarts. It is false if this node takes no part in semi-sync. A primary is restarted after a switchover, so it
// counts as one of the replicas: the switchover leaves their number unchanged, and the restart then takes one away.
func (f *facts) tooFewAcknowledgers() bool {
	if !f.acknowledges() {
		return false
	}
	if managed := f.cluster.Primary.ManagedSemiSync(); managed != nil {
		return len(managed.Active()) <= 1
	}
	return f.primary.SemiSync.Clients-1 < max(1, f.primary.SemiSync.RequiredAcks)
}

// checkSemiSync fails if the primary's commits would wait for this node's semi-sync acknowledgement while the node
// restarts.
func (f *facts) checkSemiSync() finding {
	managed := f.cluster.Primary.ManagedSemiSync()
	reason := "commits would wait for " + f.node + ", because too few other replicas acknowledge them"
	switch {
	case !f.acknowledges():
		return finding{value: "does not acknowledge"}
	case !f.tooFewAcknowledgers():
		return finding{value: "other replicas acknowledge"}
	case managed != nil && managed.Mode == state.SemiSyncStrict:
		hint := "bring another replica back, or run `resilver config set policy.semi_sync=auto` for the restart"
		return finding{value: "commits would wait", reason: reason, hint: hint, final: true}
	case managed != nil, f.primary.SemiSync.SkipsWait, f.primary.SemiSync.FellBackToAsync:
		return finding{value: "asynchronous meanwhile"}
	}
	hint := "bring another semi-sync replica back, let resilver manage semi-sync (docs/semi-sync.md), or accept the write downtime with `--override semi-sync`"
	return finding{value: "commits would wait", reason: reason, hint: hint}
}

// checkOptionFiles fails if mysqld's option files are invalid, or lack a current setting that mysqld must not lose in
// the restart.
func (f *facts) checkOptionFiles() finding {
	var reasons, hints []string
	for _, lost := range f.lostSettings {
		if lost.Fatal {
			reasons = append(reasons, lost.Message(f.node))
			hints = append(hints, lost.Hint(f.node))
		}
	}
	if len(reasons) > 0 {
		return finding{value: "incomplete", reason: strings.Join(reasons, "; "), hint: strings.Join(hints, "; ")}
	}

	if f.optionsErr == nil {
		return finding{value: "valid"}
	}
	return finding{
		value:  "invalid",
		reason: f.node + ": " + state.OneLine(f.optionsErr.Error()),
		hint:   "correct the option files on " + f.node + "; if you are sure that mysqld starts with them, use `--override option-files`",
	}
}

// checkStartsReadOnly fails unless mysqld is known to be read-only after its next start.
func (f *facts) checkStartsReadOnly() finding {
	switch {
	case f.startsReadOnlyErr != nil:
		reason := "cannot determine whether " + f.node + " starts read-only: " + state.OneLine(f.startsReadOnlyErr.Error())
		return finding{value: "unknown", reason: reason, hint: "run `resilver doctor` on " + f.node}
	case !f.startsReadOnly:
		hint := "add `read_only=ON` (MySQL: `super_read_only=ON`) to the option file on " + f.node + ", and remove any `read_only` set with `SET PERSIST`"
		return finding{value: "writable", reason: f.node + " would be writable after the restart, which risks split brain", hint: hint}
	}
	return finding{value: "read-only"}
}

// warnings returns the risks of restarting this node that the operator should know, but that do not prevent the
// restart.
func (f *facts) warnings() (warnings []string) {
	if f.tooFewAcknowledgers() && f.checkSemiSync().reason == "" {
		warnings = append(warnings, "while "+f.node+" restarts, no replica acknowledges commits: if the primary fails then, acknowledged writes may be lost")
	}
	if !f.isPrimary() && !f.self.BothThreadsRunning() {
		warnings = append(warnings, f.node+" is not replicating: mysqld may start replication and discard its relay log, and resilver does not wait for it to catch up")
	}
	if f.memoryTablesErr != nil {
		warnings = append(warnings, "resilver could not check "+f.node+" for MEMORY tables, which a restart empties ("+
			state.OneLine(f.memoryTablesErr.Error())+"); if you use any, empty them on the primary first")
	}
	if len(f.memoryTables) > 0 {
		var names []string
		for _, table := range f.memoryTables {
			names = append(names, table.String())
		}
		warnings = append(warnings, "the restart empties the MEMORY tables on "+f.node+" ("+model.AbbreviateList(names)+
			"), and replication stops at the next change to one of their rows; empty them on the primary first, or convert them to InnoDB")
	}
	for _, lost := range f.lostSettings {
		if !lost.Fatal {
			warnings = append(warnings, lost.Message(f.node)+"; to prevent that, "+lost.Hint(f.node))
		}
	}
	if f.validatedUpTo != "" {
		warnings = append(warnings, "the options after "+f.validatedUpTo+" on "+f.node+" were not checked for unknown names; prefix it with `loose_` to have them checked")
	}
	return warnings
}
