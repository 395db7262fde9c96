package promotion

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// MaxEvents bounds how many scheduled events the primary's record carries.
const MaxEvents = 2000

// checkReplication fails if c is writable, or an attempt to promote it has just failed. It also fails if c's SQL thread
// is stopped, or has stalled and the operator has given up its unapplied transactions with --lose. A replica that does
// not have exactly one source passes only in a failover. A switchover also requires a running I/O thread.
func (p *planner) checkReplication(c *Candidate) Finding {
	src := c.Observation.Source()
	switch {
	case c.PromotionFailure != "":
		return Finding{Value: "failed", Reason: c.PromotionFailure}
	case c.Observation.Writable():
		return Finding{
			Value:  "writable",
			Reason: c.Name + " is already writable",
			Fix:    "run `SET GLOBAL read_only=ON` on " + c.Name,
		}
	case src == nil && p.Purpose == Failover: // it can still fetch from another replica
		return Finding{}
	case src == nil:
		return Finding{
			Value:  "no replica",
			Reason: c.Name + " does not replicate from a single source",
			Fix:    "run `resilver plan` on " + c.Name + " to see why",
		}
	case src.Applier.Running != state.ThreadRunning:
		return p.stoppedApplier(c)
	case src.Receiver.Running != state.ThreadRunning && p.Purpose == Switchover:
		return Finding{
			Value:  "no replica",
			Reason: c.Name + " is not connected to its source",
			Fix:    "run `resilver plan` on " + c.Name + " to see why",
		}
	case c.Abandoned: // stalled, and given up with --lose
		return c.NotApplying
	}
	return Finding{}
}

// stoppedApplier returns the finding for a replica whose SQL thread is not running. The suggested fix takes care not to
// lose transactions in the relay log: MariaDB discards that log when a thread is started while both are stopped.
func (p *planner) stoppedApplier(c *Candidate) Finding {
	obs := &c.Observation
	src := obs.Source()
	if src.Applier.Errno != 0 {
		broken := Finding{
			Value:  "broken",
			Reason: fmt.Sprintf("the SQL thread on %s stopped with error %d", c.Name, src.Applier.Errno),
		}
		if p.assumesLivePrimary() {
			broken.Fix = "run `resilver plan` on " + c.Name + " to see how to fix it"
		}
		return broken
	}

	stopped := Finding{Value: "stopped", Reason: "the SQL thread on " + c.Name + " is stopped"}
	switch {
	case src.BothStopped() && p.assumesLivePrimary():
		stopped.Fix = "run `" + startReplica(obs) + "` on " + c.Name
	case obs.Flavor == "mariadb" && src.BothStopped() && !c.Received.Equal(c.Executed):
		stopped.Reason = "both replication threads of " + c.Name + " are stopped, and starting either discards its relay log"
		stopped.Fix = "once the primary is up, run `START ALL SLAVES` on " + c.Name
	default:
		stopped.Fix = "run `" + startReplica(obs) + " SQL_THREAD` on " + c.Name
	}
	return stopped
}

// startReplica returns the START REPLICA statement for the observed server, with the connection name if MariaDB
// needs one.
func startReplica(obs *state.Observation) string { return forConnection("START REPLICA", obs) }

// forConnection returns a replication statement with the name of the replica's connection appended, if the server is
// MariaDB and the connection has a name. Without the name, the statement would not affect that connection.
func forConnection(statement string, obs *state.Observation) string {
	if src := obs.Source(); obs.Flavor == "mariadb" && src != nil && src.Channel != "" {
		return statement + " " + quote.Literal(src.Channel)
	}
	return statement
}

// checkConditions fails if the replica's status shows a problem (a condition) that forbids its promotion. It ignores
// crashes, errant transactions and a schema difference that all replicas share, which checkCrash, checkErrant and
// checkSchema handle.
func (p *planner) checkConditions(c *Candidate) Finding {
	s := c.state
	s.Conditions = slices.DeleteFunc(slices.Clone(s.Conditions), func(found state.Condition) bool {
		shared := found.ID == state.ObjectsMissing && c.SchemaDifference.Reason != ""
		// A node at a standby site is excluded so that the role stays at the main site. Once the primary is removed,
		// the operator may choose it without restarting its sidecar, which would forget what the primary had.
		chosen := found.ID == state.NotCandidate && p.Primary.Removed && p.Request.By != "" && p.Request.To == c.Name
		return shared || chosen || found.ID == state.CrashUnverified || found.ID == state.ErrantTransactions
	})

	var blockers []state.Condition
	switch p.Purpose {
	case Switchover:
		// Ignore the condition Recovering. A switchover makes the replica catch up with the primary, which is a stronger
		// test.
		required := state.Read | state.Donate | state.HoldOnlyCopy | state.Promote | state.PromoteFirst
		if p.Request.ForShutdown {
			// Do not require Donate, which would mean waiting for a test rebuild or a backup. The primary is shutting
			// down, and a failover would not wait for those either.
			required &^= state.Donate
		}
		blockers = slices.DeleteFunc(s.Blockers(required), func(found state.Condition) bool {
			return found.ID == state.Recovering
		})
	case Failover:
		blockers = []state.Condition{s.FailoverBlocker()}
	case Advice:
		blockers = s.Blockers(state.Read | state.Promote)
	}
	if len(blockers) == 0 || blockers[0].ID == "" {
		return Finding{}
	}
	if blockers[0].ID == state.HistoryLost && c.Uncompared {
		return p.discardCheckPending(c)
	}

	finding := Finding{Value: string(blockers[0].ID), Reason: c.Name + ": " + s.MessageFor(blockers[0])}
	if p.assumesLivePrimary() {
		finding.Fix = cmp.Or(blockers[0].HintOn(c.Name), "choose another node; see `resilver status` for details")
	}
	return finding
}

// discardCheckPending returns the reason not to promote a replica that may have transactions which an operator has
// discarded with `resilver accept`. The replica's sidecar has not finished checking whether it has any.
func (p *planner) discardCheckPending(c *Candidate) Finding {
	finding := Finding{
		Value:  string(state.HistoryLost),
		Reason: c.Name + " may have transactions that an operator has discarded, and its sidecar has not finished checking that",
	}
	if c.History.CompareError == "" {
		finding.Fix = "wait until it has finished"
		return finding
	}

	finding.Reason += ": " + c.History.CompareError
	finding.Fix = "fix that cause, or run `resilver rebuild` on " + c.Name
	if !p.assumesLivePrimary() {
		finding.Fix = "fix that cause; or, to keep whatever " + c.Name + " has, promote it manually (docs/failover.md) and run " +
			"`resilver accept --role-only " + quote.Shell(c.Name) + "`"
	}
	return finding
}

// checkBinlogSettings fails unless c writes binary logs that include replicated transactions. The other replicas need
// those to replicate from c.
func (*planner) checkBinlogSettings(c *Candidate) Finding {
	if obs := &c.Observation; !obs.LogBin || !obs.LogUpdates {
		return Finding{
			Value:  "no logs",
			Reason: "the binary logs of " + c.Name + " do not include replicated transactions",
			Fix:    "on " + c.Name + ", set `log_bin` and `log_slave_updates` in the option file and restart mysqld",
		}
	}
	return Finding{}
}

// checkClone fails if the replica is receiving a clone or otherwise holds the cluster-wide rebuild lease
// (c.LeaseTrigger is set). It also fails if a backup tool is cloning the replica to another node. That tool holds a
// backup lock, which blocks DDL and commits near the end of the clone. checkLock cannot see this lock on MariaDB.
func (p *planner) checkClone(c *Candidate) Finding {
	switch recipient := c.BackupRecipient; {
	case c.LeaseTrigger != "":
		return Finding{
			Value:  "cloning",
			Reason: c.Name + " holds the rebuild lease (" + c.LeaseTrigger + ")",
			Fix:    "choose another node, or wait until " + c.Name + " has finished",
		}
	case recipient != "":
		harmless := "`resilver rebuild --method clone`"
		if c.Observation.Flavor == "mariadb" {
			harmless = "`resilver rebuild --from " + quote.Shell(p.Primary.Name) + "`"
		}
		return Finding{
			Value:  "locked",
			Reason: c.Name + " holds a backup lock, because it is the donor of " + recipient,
			Fix: "wait until " + recipient + " has received its clone, or run `resilver cancel` on " + recipient +
				" and retry; a clone made with " + harmless + " on " + recipient + " does not block the switchover",
		}
	}
	return Finding{}
}

// checkLock fails if a client, usually a backup, holds a lock that would block the promotion.
func (*planner) checkLock(c *Candidate) Finding {
	if c.Lock.Kind == "" {
		return Finding{}
	}
	return lockHeld(c)
}

// lockHeld returns the finding for a replica on which a client holds a lock that blocks its promotion.
func lockHeld(c *Candidate) Finding {
	finding := Finding{
		Value:  "locked",
		Reason: c.Lock.Describe(c.Name),
		Fix:    "wait until the backup on " + c.Name + " has finished, or cancel it",
	}
	if c.Lock.Session != 0 {
		finding.Fix += fmt.Sprintf(" with `KILL %d` on %s", c.Lock.Session, c.Name)
	}
	return finding
}

// checkStopping fails if the replica's mysqld is about to be shut down.
func (*planner) checkStopping(c *Candidate) Finding {
	if !c.Stopping {
		return Finding{}
	}
	return Finding{Value: "stopping", Reason: "mysqld on " + c.Name + " is being stopped", Fix: "wait until it has restarted"}
}

// checkPause fails if resilver is paused on the replica, unless the operator has explicitly chosen that replica for
// promotion.
func (p *planner) checkPause(c *Candidate) Finding {
	if c.PausedBy == "" || p.Request.To == c.Name {
		return Finding{}
	}
	paused := Finding{
		Value:  "paused",
		Reason: c.Name + " is paused by " + c.PausedBy,
		Fix:    "run `resilver switch " + quote.Shell(c.Name) + "`",
	}
	if p.Forecast {
		paused.Fix = model.Pause{Node: c.Name}.Hint()
	}
	return paused
}

// checkCrash fails if the replica has crashed, and no checksum comparison has verified its rows since.
func (*planner) checkCrash(c *Candidate) Finding {
	crash := c.state.Get(state.CrashUnverified)
	if crash.ID == "" {
		return Finding{}
	}
	return Finding{
		Value:  string(crash.ID),
		Reason: c.Name + ": " + c.state.MessageFor(crash),
		Fix:    "wait for the checksum comparison to finish, or choose another node",
	}
}

// checkProgress fails if the replica has transactions to apply, and has applied none for a while.
func (*planner) checkProgress(c *Candidate) Finding {
	if !c.Stalled {
		return Finding{}
	}
	return Finding{Value: "stalled", Reason: c.Name + " is not catching up"}
}

// checkLag fails if the replica lags by more than the configuration key verify.max_lag allows. A failover uses the lag
// from the sidecar's last report, if that has one.
func (p *planner) checkLag(c *Candidate) Finding {
	lag := c.state.Lag.Behind
	if p.Purpose == Failover && c.Report.LagSeconds != nil { // mysqld reports no lag while its source is down
		lag = c.Report.ReportedState().Lag.Behind
	}
	if lag <= p.MaxLag {
		return Finding{Value: c.Name + ", " + state.FormatDuration(lag) + " behind"}
	}
	return Finding{
		Value:  "behind",
		Reason: fmt.Sprintf("%s is %s behind, and verify.max_lag allows %s", c.Name, state.FormatDuration(lag), state.FormatDuration(p.MaxLag)),
		Fix:    "wait until " + c.Name + " has caught up",
	}
}

// checkErrant fails if the replica has errant transactions that change data.
func (p *planner) checkErrant(c *Candidate) Finding {
	if !p.hasErrantData(c) {
		return Finding{Value: "none"}
	}
	finding := Finding{Value: c.Errant.String(), Reason: c.Name + " has errant transactions"}
	if !c.Errant.IsEmpty() {
		finding.Reason += ": " + state.OneLine(c.Errant.String())
	}
	if p.assumesLivePrimary() {
		finding.Fix = "run `resilver rejoin` on " + c.Name + " to archive and remove them, which may need a rebuild"
	}
	return finding
}

// checkPosition fails if the gtid_slave_pos of a MariaDB replica skips transactions that it never applied, or if the
// check for that has failed. A switchover does not need this rule, because it compares the replica with the live
// primary.
func (*planner) checkPosition(c *Candidate) Finding {
	switch {
	case c.Skipped.Applied != "":
		return Finding{
			Value:  "skipped",
			Reason: "gtid_slave_pos on " + c.Name + " skips transactions that it never applied",
			Fix:    "run `" + correctPosition(c) + "` on " + c.Name,
		}
	case c.Skipped.CheckError != "":
		return Finding{
			Value:  "unknown",
			Reason: "the primary has refused the position of " + c.Name + ", and resilver cannot check it: " + c.Skipped.CheckError,
			Fix:    "if the error persists, run `resilver doctor` on " + c.Name,
		}
	}
	return Finding{}
}

// correctPosition returns the SQL statements with which an operator corrects gtid_slave_pos, so that it matches what the
// replica has really applied.
func correctPosition(c *Candidate) string {
	set := "SET GLOBAL gtid_slave_pos = " + quote.Literal(c.Skipped.Correct)
	if c.Skipped.StrictConflict {
		set = "SET GLOBAL gtid_strict_mode = OFF; " + set + "; SET GLOBAL gtid_strict_mode = ON"
	}
	return forConnection("STOP REPLICA", &c.Observation) + "; " + set + "; " + startReplica(&c.Observation)
}

// futureReplicas returns the reachable nodes that would replicate from c, sorted by name.
func (p *planner) futureReplicas(c *Candidate) (nodes []*Node) {
	for _, other := range p.candidates.Reachable() {
		if other != c {
			nodes = append(nodes, &other.Node)
		}
	}
	if p.Primary.Node != nil {
		nodes = append(nodes, p.Primary.Node)
	}
	slices.SortFunc(nodes, func(a, b *Node) int { return cmp.Compare(a.Name, b.Name) })
	return nodes
}

// primarySeries returns the release series of the primary, or 0 if it is unknown. For a failed primary it goes by what
// the replicas report, so that a sidecar that has never seen the primary ranks them as the others do.
func (p *planner) primarySeries() (newest int) {
	if p.Primary.Node != nil {
		return p.Primary.Node.Observation.VersionNumber / 100
	}
	for _, c := range p.candidates {
		newest = max(newest, c.PrimarySeries)
	}
	return newest
}

// checkSeries fails if a future replica runs another engine than c, or if c would be the first primary of a newer
// release series than that replica's. After that step, another primary of the same series changes nothing for it.
func (p *planner) checkSeries(c *Candidate) Finding {
	own := &c.Observation
	finding := Finding{Value: series.Engine(own.Flavor) + " " + series.Format(own.VersionNumber/100)}

	ownSeries := own.VersionNumber / 100
	newerThanPrimary := ownSeries > p.primarySeries()

	var older []string
	for _, other := range p.futureReplicas(c) {
		if obs := &other.Observation; obs.Flavor != own.Flavor || newerThanPrimary && obs.VersionNumber/100 < ownSeries {
			older = append(older, other.Name)
		}
	}
	if len(older) > 0 {
		finding.Reason = fmt.Sprintf("%s runs %s, from which %s may not be able to replicate", c.Name, finding.Value, strings.Join(older, ", "))
		finding.Fix = "upgrade the replicas first, and the former primary right after the switchover"
	}
	return finding
}

// checkOlderSeries fails if c runs an older release series than the primary. The application may already rely on the
// newer one, and the upgrade would need another switchover.
func (p *planner) checkOlderSeries(c *Candidate) Finding {
	own := &c.Observation
	if own.VersionNumber/100 >= p.primarySeries() {
		return Finding{}
	}

	name := series.Name(own.Flavor, own.VersionNumber)
	return Finding{
		Value:  name,
		Reason: fmt.Sprintf("%s runs %s, which is older than the primary's %s", c.Name, name, series.Format(p.primarySeries())),
		Fix:    "upgrade mysqld on " + c.Name,
	}
}

// checkDataSeries fails if c's data is of another release series than its server.
func (*planner) checkDataSeries(c *Candidate) Finding {
	for _, found := range c.state.Conditions {
		if found.ID == state.UpgradeSkipped || found.ID == state.DataNewer {
			return Finding{
				Value:  string(found.ID),
				Reason: c.Name + ": " + found.Message(),
				Fix:    "follow the advice for " + c.Name + " in `resilver status`",
			}
		}
	}
	return Finding{}
}

// cannotReplicateReason returns why n could not replicate from c; empty if no obstacle is known.
func (p *planner) cannotReplicateReason(n *Node, c *Candidate) string {
	if reason := n.RepointErrors[c.Name]; reason != "" {
		return fmt.Sprintf("%s could not replicate from %s: %s", n.Name, c.Name, reason)
	}
	replica := Candidate{Node: *n}
	if !replica.Missing(p.withoutDataless(c.gtids.purged), n.gtids.executed).IsEmpty() {
		return fmt.Sprintf("%s has purged binary logs that %s needs", c.Name, n.Name)
	}
	return ""
}

// mustBeRepointed reports whether n has to be able to replicate from the replica that is promoted. The old primary of a
// switchover always has to. A replica that needs a rebuild or is being rebuilt is exempt, because its inability to
// replicate would rule out every candidate. A switchover also exempts a replica that its sidecar will not repoint, or
// whose SQL thread is not running. Such a replica can keep the old primary as its source.
func (p *planner) mustBeRepointed(n *Node) bool {
	if n == p.Primary.Node {
		return true
	}
	if n.LeaseTrigger != "" && state.KindOf(n.LeaseTrigger, false).ChangesServer() { // a real rebuild, not a test, attaches it to the new primary
		return false
	}
	src := n.Observation.Source()
	applies := src != nil && src.Applier.Running == state.ThreadRunning
	return !n.Report.ReportedState().Is(state.NeedsCopy) && (p.Purpose != Switchover || n.WillRepoint && applies)
}

// cannotFetchReason returns why c could not catch up from source; empty if no obstacle is known.
func (p *planner) cannotFetchReason(c, source *Candidate) string {
	if source == c {
		return ""
	}
	reason := p.cannotReplicateReason(&c.Node, source)
	if reason == "" && len(c.Observation.Sources) == 0 { // a former primary that has not rejoined
		return state.WhyCannotCatchUp(c.Missing(source.Expected, c.gtids.executed).String(), c.Observation)
	}
	return reason
}

// checkFetch fails if c has to fetch transactions from another replica before its promotion, and cannot. The possible
// sources are the complete replicas: those that have every transaction that any replica can pass on.
func (p *planner) checkFetch(c *Candidate) Finding {
	var finding Finding
	for _, source := range p.candidates {
		if !source.Complete {
			continue
		}
		reason := p.cannotFetchReason(c, source)
		if reason == "" {
			return Finding{}
		}
		finding = Finding{Value: "purged", Reason: c.Name + " cannot catch up: " + reason}
	}
	return finding
}

// checkOthersCanRepoint fails if another node could not be repointed to c.
func (p *planner) checkOthersCanRepoint(c *Candidate) Finding {
	var finding Finding
	var replicas []string
	for _, n := range p.futureReplicas(c) {
		if !p.mustBeRepointed(n) {
			continue
		}
		replicas = append(replicas, n.Name)
		if reason := p.cannotReplicateReason(n, c); reason != "" && finding.Reason == "" {
			finding.Reason = reason
			finding.Fix = "let " + n.Name + " catch up, or run `resilver rebuild` on it; if its login is refused, run `resilver doctor` on " + n.Name + " for details"
		}
	}
	finding.Value = strings.Join(replicas, ", ")
	return finding
}

// semiSyncReplicas returns the nodes that would acknowledge the commits of c. That includes replicas whose applier is
// stopped, broken or blocked, because the receiver sends the acknowledgement.
func (p *planner) semiSyncReplicas(c *Candidate) (names []string) {
	for _, n := range p.futureReplicas(c) {
		enabled := n.PrimarySettings.SemiSyncReplicaEnabled || n.Observation.SemiSync.Replica
		if n == p.Primary.Node { // a switchover enables it there
			enabled = n.PrimarySettings.HasSemiSyncReplica
		}
		if enabled && p.wouldConnect(n, c) && p.cannotReplicateReason(n, c) == "" {
			names = append(names, n.Name)
		}
	}
	return names
}

// wouldConnect reports whether the receiver of n would be connected to c after the promotion.
func (p *planner) wouldConnect(n *Node, c *Candidate) bool {
	if n.WillRepoint {
		return true
	}
	src := n.Observation.Source()
	if src == nil || src.Receiver.Running == state.ThreadStopped {
		return false
	}
	return src.UUID == c.Observation.ServerUUID
}

const loadSemiSync = "load both semi-sync plugins on all nodes, with `plugin_load_add` and INSTALL PLUGIN"

// checkSemiSyncPlugin fails if the primary uses semi-sync, and c is not known to have the semi-sync source plugin
// loaded.
func (p *planner) checkSemiSyncPlugin(c *Candidate) Finding {
	if p.Primary.RequiredAcks == 0 || c.PrimarySettings.HasSemiSyncSource {
		return Finding{}
	}
	if c.SettingsUnknown {
		return Finding{
			Value:  "unknown",
			Reason: "resilver cannot read the semi-sync settings of " + c.Name,
			Fix:    "run `resilver doctor` on " + c.Name,
		}
	}
	return Finding{
		Value:  "no plugin",
		Reason: c.Name + " does not have the semi-sync source plugin loaded",
		Fix:    loadSemiSync,
	}
}

// checkSemiSyncReplicas fails if commits on c would block for lack of acknowledgements.
func (p *planner) checkSemiSyncReplicas(c *Candidate) Finding {
	wanted := p.Primary.RequiredAcks
	if wanted == 0 {
		return Finding{Value: "off"}
	}
	finding := Finding{Value: "acknowledged by " + cmp.Or(strings.Join(c.SemiSyncReplicas, ", "), "nobody")}
	if len(c.SemiSyncReplicas) < wanted {
		finding.Reason = fmt.Sprintf("commits on %s would wait: they need %d semi-sync acknowledgement(s), and %d replica(s) would give one", c.Name, wanted, len(c.SemiSyncReplicas))
		finding.Fix = "connect another semi-sync replica; with policy.semi_sync: manual on MySQL, " + loadSemiSync
	}
	return finding
}

// checkEvents fails if the primary's scheduled events could not be moved to c, or would not run there.
func (p *planner) checkEvents(c *Candidate) Finding {
	primary := p.Primary
	finding := Finding{Value: strconv.Itoa(primary.Events) + " enabled"}
	grant := c.PrimarySettings.MissingGrant
	if primary.Node != nil {
		grant = cmp.Or(primary.Node.PrimarySettings.MissingGrant, grant)
	}

	switch {
	case primary.Events == 0:
	case primary.Events > MaxEvents:
		finding.Reason = fmt.Sprintf("resilver can move at most %d scheduled events", MaxEvents)
		finding.Fix = "switch over manually; see docs/failover.md"
	case grant != "":
		finding.Reason = "the sidecar's account lacks the privilege to alter scheduled events, so they would not run on " + c.Name
		finding.Fix = "run as root on the primary: " + grant
	case p.Purpose == Switchover && primary.Scheduler != c.PrimarySettings.Scheduler:
		finding.Reason = fmt.Sprintf("event_scheduler differs between %s and %s", primary.Name, c.Name)
		finding.Fix = "set the same value on both nodes, with `SET GLOBAL event_scheduler` and in the option files"
	case primary.Scheduler && c.PrimarySettings.SchedulerFix != "":
		finding.Reason = "scheduled events would not run on " + c.Name + ": resilver cannot start its event scheduler"
		finding.Fix = "on " + c.Name + ", " + c.PrimarySettings.SchedulerFix
	}
	return finding
}
