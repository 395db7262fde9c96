package notify

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Snapshot is the cluster as this node sees it now.
type Snapshot struct {
	Status admin.Status
	Raft   model.ConsensusState
	// PrimarySemiSync is what the writable primary reports, if there is one.
	PrimarySemiSync state.SemiSyncReport
}

// Problem is a state of the cluster that needs an operator if it lasts.
//
// Its text may use [state.Condition.Message], but no detail, hint or reason, because those can quote rows.
type Problem struct {
	Kind Kind
	Node string // empty for the whole cluster
	Text string
	// After is how long it must last before it is reported.
	After time.Duration
	// Undecided means that this node cannot tell now, so it neither reports nor resolves the problem.
	Undecided bool
}

// topic returns the key under which messages about the problem are tracked: "kind" or "kind:node". The key is the same
// on every sidecar, and each time the problem occurs.
func (p Problem) topic() string {
	if p.Node == "" {
		return string(p.Kind)
	}
	return string(p.Kind) + ":" + p.Node
}

// How long problems must last. These are close to the times of deploy/prometheus/resilver.rules.yml.
const (
	afterBreaker   = 10 * time.Second
	afterGossip    = 10 * time.Second // long enough for the reports of all nodes to arrive
	afterOutage    = time.Minute      // longer than an election and a failover
	afterRestart   = 5 * time.Minute  // longer than a planned restart, or policy.broken_for and a row repair
	afterTransient = 30 * time.Minute // for what normally clears without an operator, such as lag
	afterPause     = time.Hour
)

const (
	seeStatus = ` Run "resilver status" for the next step.`
	seeDoctor = ` Run "resilver doctor" for the next step.`
)

// problemKinds has the severity of each kind of problem, and the text that resolves it.
var problemKinds = map[Kind]struct {
	severity Severity
	resolved string
}{
	KindNoQuorum:           {Critical, "Quorum is restored."},
	KindNoWrites:           {Critical, "The primary accepts writes again."},
	KindSplitBrain:         {Critical, "The risk of split brain has ended."},
	KindDataLoss:           {Critical, "The data loss was acknowledged or ruled out."},
	KindUnprotected:        {Critical, "Semi-sync protects writes again, or an operator has turned it off."},
	KindNoHealthyReplica:   {Critical, "At least two servers are healthy again."},
	KindFailoverNotReady:   {Warning, "Automatic failover is ready again, or an operator has turned it off."},
	KindBreakerOpen:        {Warning, "The circuit breaker is closed."},
	KindPaused:             {Warning, "Automatic recovery is no longer paused."},
	KindBackupFailed:       {Warning, "Backups work again."},
	KindBackupNoneGood:     {Warning, "There is a good backup again."},
	KindBackupOverdue:      {Warning, "No backup is overdue any more."},
	KindBackupIncomplete:   {Warning, "The newest backup is no longer incomplete."},
	KindArchiveStuck:       {Warning, "The binary log archive is no longer stuck."},
	KindRestoreTestFailed:  {Warning, "The last restore test no longer shows a failure."},
	KindRestoreTestOverdue: {Warning, "No restore test is overdue any more."},
	KindNodeProblem:        {Warning, "no longer needs attention."}, // follows the node's name

	KindCertificateExpiring: {Warning, "No node's certificate expires within 30 days."},
	KindCAExpiring:          {Warning, "No node's CA expires within a year."},
	KindCertificateExpired:  {Critical, "No node has an expired certificate any more."},
}

// Problems lists the cluster's current problems. Without quorum, this node's view may be outdated. It then lists only
// the loss of quorum, and certificate problems, which may have caused that loss.
func Problems(s Snapshot) []Problem {
	if !s.Status.Quorum {
		noQuorum := Problem{Kind: KindNoQuorum, After: afterOutage, Text: noQuorumText(s.Status)}
		return append(certificateProblems(s.Status), noQuorum)
	}

	all := slices.Concat(primaryProblems(s.Status), semiSyncProblems(s), protectionProblems(s), certificateProblems(s.Status))
	all = append(all, backupProblems(s.Status.Backups)...)
	all = append(all, archiveProblems(s.Status.BinlogArchive)...)
	for _, name := range s.Raft.Members {
		if p, ok := nodeProblem(s, name); ok {
			all = append(all, p)
		}
	}
	return all
}

// noQuorumText returns the text of the message that says that this node has lost quorum. The text names the
// consequences and the fix.
func noQuorumText(s admin.Status) string {
	text := s.Node + " cannot reach a quorum of sidecars"
	if len(s.Unreachable) > 0 {
		text += " (unreachable: " + strings.Join(s.Unreachable, ", ") + ")"
	}
	text += ". Unless the other sidecars have quorum, there is no failover and no healing"
	if s.FailoverSeconds != nil {
		text += ", and the primary is fenced (read-only)"
	}
	if s.HasExpiredCertificate() {
		return text + ". Renew the expired certificates." + seeStatus
	}
	return text + ". Start the sidecars or restore the network."
}

// certificateProblems returns up to three problems: certificates have expired, node certificates expire soon, and CAs
// expire soon. It combines all warnings of one kind into one problem, because all certificates usually expire together.
func certificateProblems(s admin.Status) []Problem {
	texts := map[Kind]string{}
	for _, w := range s.Certificates {
		kind := KindCertificateExpiring
		switch {
		case w.Expired:
			kind = KindCertificateExpired
		case w.Kind == admin.CACertificate:
			kind = KindCAExpiring
		}
		texts[kind] += strings.ToUpper(w.Text[:1]) + w.Text[1:] + ". Fix: " + strings.ReplaceAll(w.Fix, "`", `"`) + ". "
	}

	var all []Problem
	for _, kind := range []Kind{KindCertificateExpired, KindCertificateExpiring, KindCAExpiring} {
		switch {
		case texts[kind] != "":
			all = append(all, Problem{Kind: kind, After: afterGossip, Text: strings.TrimSpace(texts[kind])})
		case s.HasExpiredCertificate(): // do not report "expires soon" as resolved just because it has now expired
			all = append(all, Problem{Kind: kind, Undecided: true})
		}
	}
	return all
}

// primaryProblems returns the problems that concern clients' writes: no primary accepts writes, split brain is
// possible, or a failover's data loss has not been acknowledged by an operator.
func primaryProblems(s admin.Status) []Problem {
	var all []Problem
	report := func(kind Kind, after time.Duration, text string) {
		all = append(all, Problem{Kind: kind, After: after, Text: text + seeStatus})
	}

	writes := cmp.Or(s.Writes, &state.Writes{})
	switch {
	case writes.Starting:
		// A cluster that is starting is not expected to take writes yet.
	case writes.Unknown:
		report(KindNoWrites, afterOutage, "resilver cannot confirm that clients reach a writable primary.")
	case writes.Node == "":
		report(KindNoWrites, afterOutage, "No reachable primary accepts writes.")
	case writes.Blocked:
		report(KindNoWrites, afterOutage, "Clients cannot commit on the primary "+writes.Node+".")
	}

	secondWriter := slices.ContainsFunc(s.Nodes, func(n admin.NodeStatus) bool {
		health := state.State{Conditions: n.Conditions}
		return !health.Has(state.SidecarUnreachable) && (health.Is(state.NeedsReadOnly) || health.Has(state.SecondWriter))
	})
	if secondWriter || writes.Node != "" && writes.Reason != "" && !writes.Blocked {
		report(KindSplitBrain, afterOutage, "Risk of split brain: a server other than the primary is writable.")
	}

	if i := slices.IndexFunc(s.RecentFailovers, func(f admin.RecentFailover) bool { return f.NeedsAck }); i >= 0 {
		f := s.RecentFailovers[i]
		report(KindDataLoss, afterRestart, "The failover to "+f.To+" needs your review. "+f.DataLossMessage+".")
	}
	return all
}

// semiSyncProblems returns a problem if the operator has asked for semi-sync, but it does not protect commits. If it
// finds no such fault while no node takes writes, it cannot judge the protection. It then returns a problem marked
// Undecided, which is neither reported nor resolved.
func semiSyncProblems(s Snapshot) []Problem {
	var text string
	switch managed := s.Raft.Primary.ManagedSemiSync(); {
	case managed.InUse() && !managed.Protected():
		text = "Writes are not protected by semi-sync, and automatic failover is suspended, because " + managed.UnprotectedReason() + "." + seeStatus
	case s.PrimarySemiSync.FellBackToAsync:
		text = "Semi-sync on the primary has fallen back to asynchronous replication, so a failover can lose writes." + seeDoctor
	case s.Status.SemiSync.Is(admin.SemiSyncInactive) && s.Status.FailoverSeconds != nil:
		text = "policy.semi_sync is not in effect, so resilver does not protect writes with semi-sync." + seeDoctor
	case s.Status.Writes == nil || s.Status.Writes.Node == "": // losing the primary does not restore protection
		return []Problem{{Kind: KindUnprotected, Undecided: true}}
	default:
		return nil
	}
	return []Problem{{Kind: KindUnprotected, After: afterRestart, Text: text}}
}

// protectionProblems returns the problems that would keep the cluster from recovering from another fault. There are
// four: failover is not ready, no replica is healthy, the circuit breaker has suspended rebuilds, and automatic
// recovery is paused indefinitely. A problem that cannot be judged now is marked Undecided, so that it is neither
// reported nor resolved.
func protectionProblems(snapshot Snapshot) []Problem {
	s := snapshot.Status
	var all []Problem
	report := func(kind Kind, after time.Duration, text string) {
		all = append(all, Problem{Kind: kind, After: after, Text: text + seeStatus})
	}

	switch {
	case s.Failover == nil && s.FailoverSeconds != nil: // only a writable primary reports failover readiness
		all = append(all, Problem{Kind: KindFailoverNotReady, Undecided: true})
	case s.Failover != nil && !s.Failover.Ready && len(s.Pauses) > 0:
		all = append(all, Problem{Kind: KindFailoverNotReady, Undecided: true})
	case s.Failover != nil && !s.Failover.Ready:
		report(KindFailoverNotReady, 3*afterRestart, "Automatic failover is not ready: no replica could take over if the primary failed now.")
	}

	healthy := 0
	for _, n := range s.Nodes {
		if n.Health == state.HealthHealthy || n.Health == state.HealthLagging {
			healthy++
		}
	}
	switch {
	case healthy >= 2, len(snapshot.Raft.DataNodes()) < 2:
		// The cluster has redundancy, or is too small to have any.
	case s.Lease != nil, s.Writes != nil && s.Writes.Starting:
		all = append(all, Problem{Kind: KindNoHealthyReplica, Undecided: true})
	default:
		report(KindNoHealthyReplica, afterRestart, "Fewer than two servers are healthy, so the cluster has no redundancy.")
	}

	if s.Breaker.Open {
		report(KindBreakerOpen, afterBreaker, "The circuit breaker is open, so rebuilds are suspended.")
	}
	if slices.ContainsFunc(s.Pauses, func(p model.Pause) bool { return p.Until.IsZero() }) {
		report(KindPaused, afterPause, "Automatic recovery has been paused for an hour, and the pause has no end time.")
	}
	return all
}

// nodeProblem returns the problem of a data node or an arbiter, if it has one.
func nodeProblem(s Snapshot, name string) (Problem, bool) {
	p := Problem{Kind: KindNodeProblem, Node: name, After: afterRestart}
	n := memberStatus(s.Status, name)
	if n.Health == state.HealthHealthy && (n.Reason == "" || n.Reason == state.WarmingUp) {
		return p, false
	}

	// A paused node is under maintenance. A rebuild or restart reports its own outcome, unless the node's sidecar has
	// died.
	health := state.State{Conditions: n.Conditions}
	restarting := health.Has(state.Restarting) && !health.Has(state.SidecarUnreachable)
	if s.Raft.PausedOn(name) || n.Health == state.HealthRebuilding || restarting {
		p.Undecided = true
		return p, true
	}

	main, description := state.Condition{ID: n.Reason}, "state "+string(cmp.Or(n.Reason, "unknown"))
	if displayed := health.Displayed(); len(displayed) > 0 {
		main, description = displayed[0], health.MessageFor(displayed[0])
	}
	lags := n.Health == state.HealthLagging || n.Health == state.HealthCatchingUp
	if main.Is(state.Temporary) || lags || health.Has(state.Starting) || health.Has(state.NoData) {
		p.After = afterTransient
	}
	p.Text = name + " needs attention: " + description + "." + seeStatus
	return p, true
}

// memberStatus returns the status of the named cluster member. A data node's status is taken from s.Nodes. An arbiter
// (a member without a mysqld) gets a healthy status if s lists it as healthy. Any other member, such as one that gossip
// has never seen, gets a status that says that its sidecar is unreachable.
func memberStatus(s admin.Status, name string) admin.NodeStatus {
	if i := slices.IndexFunc(s.Nodes, func(n admin.NodeStatus) bool { return n.Name == name }); i >= 0 {
		return s.Nodes[i]
	}
	if slices.ContainsFunc(s.Arbiters, func(a admin.ArbiterStatus) bool { return a.Name == name && a.Health == state.HealthHealthy }) {
		return admin.NodeStatus{Health: state.HealthHealthy}
	}
	return admin.NodeStatus{Health: state.HealthUnknown, Conditions: []state.Condition{{ID: state.SidecarUnreachable}}}
}
