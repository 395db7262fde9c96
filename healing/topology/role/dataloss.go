package role

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file decides whether a failover keeps every acknowledged write.

// semiSyncWasActive reports whether the primary's commits waited for replicas when it was last seen. If no node has
// seen the primary's state, the settings in the primary record decide.
func (p *failoverPlan) semiSyncWasActive() bool {
	last := p.lastSeen()
	seenOff := last != nil && !last.SemiSyncActive

	managed := p.record.SemiSync
	if managed == nil {
		return p.record.Lease.SemiSync != nil && !seenOff
	}

	return managed.Protected() && (!seenOff || p.predatesProtection(last))
}

// predatesProtection reports whether the primary is known to have been seen before its record began to say that semi-sync
// protects commits. If semi-sync was off at any other time, an operator may have turned it off.
func (p *failoverPlan) predatesProtection(last *model.LastSeen) bool {
	var protectedFor []time.Duration
	for _, status := range p.witnesses() {
		if d := status.Liveness.ProtectedFor; d != nil {
			protectedFor = append(protectedFor, *d)
		}
	}
	return p.steppedDownServer() == nil && len(protectedFor) > 0 && last.Ago >= slices.Max(protectedFor)
}

// failoverSuspended reports whether resilver manages semi-sync, but the primary's last commits did not wait for a
// replica. Automatic failover is suspended in that case.
func (p *failoverPlan) failoverSuspended() bool {
	return p.record.SemiSync != nil && !p.semiSyncWasActive()
}

// guaranteedCopies returns how many replicas have received each acknowledged commit, if semi-sync was active.
func (p *failoverPlan) guaranteedCopies() int {
	if managed := p.record.SemiSync; managed != nil {
		return managed.Guaranteed
	}
	return p.record.Lease.RequiredAcks()
}

// acknowledgers returns the replicas that may have acknowledged commits. If resilver manages semi-sync, the record
// lists them. Otherwise any replica may have.
func (p *failoverPlan) acknowledgers() (names []string) {
	if p.record.SemiSync == nil {
		return p.ranking.Names()
	}

	for _, entry := range p.record.SemiSync.Acknowledgers {
		if entry.Node != p.record.Node {
			names = append(names, entry.Node)
		}
	}
	return names
}

// mayHaveOnlyCopy reports whether the named replica may have a commit that a client saw succeed and that no other
// replica has. If semi-sync was active, only the replicas that acknowledge commits can have one. Otherwise any replica
// can.
func (p *failoverPlan) mayHaveOnlyCopy(name string) bool {
	return !p.semiSyncWasActive() || slices.Contains(p.acknowledgers(), name)
}

// checkNothingLost is the safety check against losing acknowledged writes. It returns the observed value and, on
// failure, the reason and a fix. It fails if checkAcknowledged does. For `resilver switch --force` it also fails
// whenever the failover is not known to be lossless, even without semi-sync, because the primary may still have its
// data. The operator then has to add --lose.
func (p *failoverPlan) checkNothingLost() (value, reason, hint string) {
	value, reason, hint = p.checkAcknowledged()
	if reason != "" || !p.forced() || p.candidate == "" || p.lossless() {
		return value, reason, hint
	}

	hint = anyOf(p.restoreHint(), p.loseHint())
	if p.missingGTIDs != "" {
		return "incomplete", "promoting a replica would lose " + p.missingText(p.missingGTIDs) + "; " + p.missingReason.Reason, hint
	}
	return "unknown", "the last commits on " + p.record.Node + " cannot be determined, so a replica may lack them", hint
}

// loseHint returns the advice to run the failover manually with --lose, which accepts data loss.
func (p *failoverPlan) loseHint() string {
	if p.candidate == "" { // --lose alone would be refused again
		if hint := p.replacementHint(); hint != "" {
			return hint
		}
	}
	return "accept the loss with " + p.switchAdvice("", true) + " on any replica"
}

// checkAcknowledged fails if the failover could lose a write that semi-sync has acknowledged.
//
// At least guaranteedCopies replicas have received each such write. So if fewer replicas than that are down or have
// restarted, one of the remaining replicas still has it. Writes from before the primary was last seen are also checked
// by GTID.
//
// Replicas outside the cluster are not asked. A write that only such a replica has acknowledged is lost unnoticed.
func (p *failoverPlan) checkAcknowledged() (value, reason, hint string) {
	lose := p.loseHint()
	if p.hasEverything {
		return "the replicas have every commit", "", ""
	}
	if p.failoverSuspended() {
		return "unprotected", "semi-sync did not protect the last commits on " + p.record.Node + ", so acknowledged writes may exist only there", anyOf(p.restoreHint(), lose)
	}
	if !p.semiSyncWasActive() {
		return "semi-sync was off", "", ""
	}

	missing := p.replicasWithUnknownAcks()
	total := len(p.acknowledgers())
	value = fmt.Sprintf("%d of %d replicas compared", total-len(missing), total)
	switch {
	case len(missing) >= p.guaranteedCopies():
		replicas, fixes := p.explainUnknownAcks(missing)
		fixes = slices.Concat([]string{p.restoreHint()}, fixes, []string{lose})
		return value, "acknowledged writes may exist only on the primary and on " + replicas, anyOf(fixes...)
	case p.missingGTIDs != "":
		hint = anyOf(p.missingReason.Fix, p.restoreHint(), lose)
		return value, "promoting a replica would lose " + p.missingText(p.missingGTIDs) + " that may have been acknowledged; " + p.missingReason.Reason, hint
	}
	return value, "", ""
}

// missingText describes the missing transactions for a message, with their number and their GTIDs. A MariaDB GTID alone
// does not show how many they are.
func (p *failoverPlan) missingText(gtids string) string {
	return fmt.Sprintf("at least %s (GTID %s)", state.TransactionCount(max(1, p.missingCount)), state.OneLine(gtids))
}

// replicasWithUnknownAcks returns the replicas that may have acknowledged commits, but are unreachable or may have lost
// those commits with their relay log.
func (p *failoverPlan) replicasWithUnknownAcks() []string {
	return slices.DeleteFunc(p.acknowledgers(), p.acksAreKnown)
}

// explainUnknownAcks lists the named replicas for a message, each with the reason why it is unknown which commits it
// has acknowledged. It also returns the fixes that exist.
func (p *failoverPlan) explainUnknownAcks(names []string) (replicas string, fixes []string) {
	var described []string
	for _, name := range names {
		cause, fix := whyAcksAreUnknown(name, p.replicas[name])
		if p.wasRemoved(name) {
			cause, fix = "it was removed", ""
		}
		described = append(described, name+" ("+cause+")")
		if fix != "" {
			fixes = append(fixes, fix)
		}
	}
	return strings.Join(described, ", "), fixes
}

// whyAcksAreUnknown returns why it is unknown which commits a replica has acknowledged, and a fix if there is one.
// status is the answer of the replica's sidecar, or nil if it did not respond.
func whyAcksAreUnknown(name string, status *model.FailoverStatus) (cause, fix string) {
	switch {
	case status == nil:
		return "its sidecar is unreachable", "start " + name + " or its sidecar, or restore the network"
	case status.Report.Progress != nil && status.Report.Progress.OutOfService():
		return "a rebuild is replacing its data", ""
	case status.Observation.Reachable:
		return "it may have lost its relay log when mysqld or replication was restarted", ""
	case status.Observation.Failure != state.FailureDown:
		return "its health check fails", "fix " + name + " as `resilver status` says"
	case status.Report.ReportedState().Has(state.NotListening):
		return "its mysqld may be still starting", "wait until mysqld on " + name + " accepts connections"
	}
	return "its mysqld is down", "start mysqld on " + name
}

// acksAreKnown reports whether the failover can account for every semi-sync commit that the named replica has
// acknowledged. The replica must be reachable. A restart may discard its relay log, so one of two things must also be
// true. Either its mysqld has not restarted since it was recorded as acknowledging commits, or the primary's GTIDs were
// read after that mysqld started. They then show what is missing.
func (p *failoverPlan) acksAreKnown(name string) bool {
	replica := p.ranking.ByName(name)
	last := p.lastSeen()
	if replica == nil || replica.UnreachableReason != "" || last == nil {
		return false
	}
	run := replica.Observation.Run()

	if managed := p.record.SemiSync; managed != nil {
		if recorded := managed.Find(name); !recorded.Known() || recorded.Same(run) {
			return recorded.Known()
		}
	}
	if run.RunID == "" || last.EarlierRuns == nil {
		return p.startedBeforeByClocks(replica, last)
	}
	return last.EarlierRuns.Has(name, run.RunID) || p.startedBeforeOtherReading(name, run.RunID)
}

// startedBeforeOtherReading reports whether a replica's run had begun before another reading of the primary's GTIDs than
// the last one, and the failover requires all GTIDs of that reading too.
func (p *failoverPlan) startedBeforeOtherReading(name string, run state.RunID) bool {
	readings := []*model.LastSeen{{Executed: p.record.PromotedGTIDs, EarlierRuns: p.record.EarlierRuns}}
	for _, status := range p.witnesses() {
		readings = append(readings, status.Liveness.Last)
	}
	return slices.ContainsFunc(readings, func(reading *model.LastSeen) bool {
		return reading.RunsBefore(p.knownCommits()).Has(name, run)
	})
}

// startedBeforeByClocks estimates whether a replica's mysqld had started before the primary's GTIDs were read. A wrong
// clock can mislead it, so it is only for evidence without run IDs, as from release 0.6.
func (p *failoverPlan) startedBeforeByClocks(replica *promotion.Candidate, last *model.LastSeen) bool {
	// The GTIDs' reported age is too low if the report was delayed, and their date is too late if the replica's clock was
	// set back. So the higher age counts.
	age := last.Ago + last.GTIDsOlderBy
	if date, dated := last.GTIDsReadAt[replica.Name]; dated {
		age = max(age, replica.Observation.At.Sub(date.Time))
	}
	return p.uptimeOf(replica)-time.Second > age
}

// uptimeOf returns how long a replica's mysqld has been running. mysqld overstates that if the clock was set forward
// after its start, which is common after a boot.
func (p *failoverPlan) uptimeOf(replica *promotion.Candidate) time.Duration {
	uptime := replica.Observation.At.Sub(replica.Observation.StartedAt)
	if status := p.replicas[replica.Name]; status != nil && status.HostUptime > 0 {
		uptime = min(uptime, status.HostUptime)
	}
	return uptime
}

// summary describes the failover's cause and data loss. The result is stored in the primary record, and shown to the
// operator.
func (p *failoverPlan) summary() *state.Failover {
	failover := &state.Failover{
		Cause:        state.SidecarUnreachable,
		LastAliveAt:  state.StampOf(time.Now().Add(-p.sinceSeenAlive())),
		MissingGTIDs: state.OneLine(p.missingGTIDs),
	}
	failover.LastAliveOffset, _ = p.view.ClockOffset(p.record.Node, p.view.Self)
	failover.Exceptions = p.record.Exceptions()
	failover.ManagedSemiSync = p.record.SemiSync != nil
	failover.Missing.Transactions = p.missingCount

	impairment := p.view.ImpairmentOf(p.record.Node)
	_, stoppedAt := estimateImpairmentTimes(impairment, p.lastCommitAt)
	if impairment.ID != "" && stoppedAt.Before(failover.LastAliveAt.Time) {
		failover.StalledAt = stoppedAt
	}

	recorded := p.record.LastFailover()
	switch {
	case recorded != nil && p.record.Stage() == state.StageLeaseExpiring:
		// Keep the original cause: fencing may have killed the server since.
		failover.Cause = recorded.Cause
		failover.LastAliveAt, failover.LastAliveOffset = recorded.LastAliveAt, recorded.LastAliveOffset
		failover.StalledAt = recorded.StalledAt
	case p.oldPrimary != nil && impairment.CausesFailover(): // it failed before it could step down
		failover.Cause = impairment.ID
	case p.probeShowed(model.ReplyReadOnly):
		failover.Cause = state.Fenced
	case p.oldPrimary != nil && p.oldPrimary.Observation.Failure == state.FailureHung:
		failover.Cause = state.ProbeTimedOut
	case p.oldPrimary != nil:
		failover.Cause = state.ServerDown
	}
	if p.record.StepDown() == nil && p.primaryWasShutDown() {
		failover.Cause = state.ShutDown
	}

	// When mysqld shuts down, it sends an OK for commits that still wait for a semi-sync acknowledgement. Only a
	// drained shutdown, which disconnects the clients first, avoids that.
	undrained := failover.Cause == state.ShutDown && !p.shutdownReported(model.ShutdownDrained)
	failover.Lossless = !undrained && p.lossless()
	return failover
}

// lossless reports whether the replica to be promoted gets every write for which a client has received an OK.
func (p *failoverPlan) lossless() bool {
	return p.hasEverything && !p.candidateUnverified() || p.semiSyncPreventsLoss()
}

// primaryWasShutDown reports whether any node knows that the primary was stopped deliberately.
func (p *failoverPlan) primaryWasShutDown() bool {
	gossip := p.view.Nodes[p.record.Node]
	switch {
	case gossip.ReportedState().Has(state.ShutDown):
		return true
	case p.shutdownReported(model.ShutdownDrained), p.shutdownReported(model.ShutdownUndrained):
		return true
	case p.oldPrimary != nil:
		// A shutdown can be over between two probes, and its service manager gone too. But it was announced.
		return p.oldPrimary.Candidacy.Stopping || p.oldPrimary.State(p.record.Node, "").Has(state.ShutDown)
	}
	return p.countVoters(func(status *model.FailoverStatus) bool { return status.Liveness.SidecarStopped }) > 0
}

// semiSyncPreventsLoss reports whether semi-sync guarantees that the candidate gets every acknowledged write.
func (p *failoverPlan) semiSyncPreventsLoss() bool {
	if _, reason, _ := p.checkAcknowledged(); reason != "" {
		return false
	}
	if !p.semiSyncWasActive() || p.candidateUnverified() || p.record.Lease.ExposesWaitingCommits() {
		return false
	}

	// When semi-sync times out, commits stop waiting for replicas. So its timeout must be long enough that this cannot
	// have happened before the primary was fenced.
	last := p.lastSeen()
	if last == nil {
		return false
	}
	waited := last.AckWait
	if p.steppedDownServer() == nil { // such a primary has counted until it was fenced
		waited += max(0, last.Ago-p.unresponsiveFor())
	}
	return p.record.Lease.SemiSyncOutlasts(waited)
}

// shutdownReported reports whether the primary has announced this kind of shutdown to any replica or arbiter that votes
// in the failover.
func (p *failoverPlan) shutdownReported(kind model.Shutdown) bool {
	return p.countVoters(func(status *model.FailoverStatus) bool { return status.Liveness.Shutdown == kind }) > 0
}

// findLoss determines the transactions that are known to exist, and that the new primary will not get. The new primary
// gets exactly what the replica mostAdvanced has. The result is stored in p.missingGTIDs, p.missingCount and
// p.missingReason. If the old primary has recorded its final position and none of it is missing, p.hasEverything is set
// instead.
func (p *failoverPlan) findLoss(mostAdvanced *promotion.Candidate) error {
	p.missingReason = promotion.Finding{Reason: "no reachable replica has received them"}

	if server := p.steppedDownServer(); server != nil && server.Final != nil {
		missing, err := p.missingOn(mostAdvanced, *server.Final)
		if err != nil {
			return err
		}
		if missing.IsEmpty() {
			p.hasEverything = true
			return nil
		}
	}

	missing, err := p.missingOn(mostAdvanced, p.knownCommits())
	if err != nil {
		return err
	}

	for _, replica := range p.ranking.Reachable() {
		if !p.mayHaveOnlyCopy(replica.Name) {
			continue
		}
		received, err := p.receivedAndKept(replica)
		if err != nil {
			return err
		}
		if more := mostAdvanced.Missing(received, mostAdvanced.Expected); !more.IsEmpty() {
			missing = missing.Union(more)
			p.missingReason = whyCannotFetchFrom(replica)
		}
	}

	p.missingGTIDs = missing.String()
	if !missing.IsEmpty() {
		p.missingCount = state.CountBeyond(missing.Union(mostAdvanced.Expected).String(), mostAdvanced.Expected.String())
	}
	return nil
}

// knownCommits returns the transactions that the primary is known to have committed.
func (p *failoverPlan) knownCommits() string {
	server := p.steppedDownServer()
	switch last := p.lastSeen(); {
	case server != nil && server.Final != nil && !p.semiSyncWasActive():
		return *server.Final
	case server != nil:
		return server.Committed
	case last != nil:
		return last.Executed
	}
	return ""
}

// missingOn returns the part of the primary's GTIDs that a replica will lack after applying its relay log.
func (p *failoverPlan) missingOn(replica *promotion.Candidate, primaryGTIDs string) (gtidset.Set, error) {
	needed, err := p.withoutEmptyTransactions(primaryGTIDs)
	if err != nil {
		return gtidset.Set{}, err
	}
	return replica.Missing(needed, replica.Expected), nil
}

// withoutEmptyTransactions parses the primary's GTIDs, and removes the replicas' errant GTIDs that change no data. The
// primary may have committed empty transactions under those GTIDs to match the replicas. Package promotion omits them
// from every replica's sets, so they would otherwise appear lost.
func (p *failoverPlan) withoutEmptyTransactions(primaryGTIDs string) (gtidset.Set, error) {
	set, err := gtidset.Parse(primaryGTIDs)
	if err != nil {
		return gtidset.Set{}, err
	}

	for _, status := range p.replicas {
		dataless, err := gtidset.Parse(status.Dataless.GTIDs)
		if err != nil {
			return gtidset.Set{}, err
		}
		set = set.Subtract(dataless)
	}
	return set, nil
}

// whyCannotFetchFrom returns why a failover cannot fetch transactions from the replica, and a fix if there is one. Only
// that replica has received those transactions. The reason is worded to follow a message that lists them.
func whyCannotFetchFrom(replica *promotion.Candidate) promotion.Finding {
	finding := replica.NotApplying
	if finding.Reason == "" {
		finding.Reason = replica.CannotServeReason
		if !replica.Errant.IsEmpty() {
			finding.Fix = promotion.OverrideCommand(replica.Name, promotion.GuardErrant) + " promotes it with its errant transactions"
		}
	}
	finding.Reason = replica.Name + " has received them, but " + finding.Reason
	return finding
}
