//go:build simulation

package simulation

import (
	"strings"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
)

// This file has the checks that look at the servers. They run after every statement that changes one, and at short
// intervals.

const (
	watchInterval = 200 * time.Millisecond
	// resumeGrace is how long a former primary may be writable after it has resumed; see docs/limits.md.
	resumeGrace = 1500 * time.Millisecond
	// maxStatementsAtOnce is far above what any procedure sends.
	maxStatementsAtOnce = 2000
)

// serverHistory is what the checks remember of a node.
type serverHistory struct {
	wasWritable    bool
	madeWritableAt time.Time
	// operatorSetReadOnly is set if an operator has turned super_read_only on since the server was last made writable.
	operatorSetReadOnly bool
	terms               int // how often it has become the primary
	// When each of these last held. They show whether a status was true a moment ago.
	writableAt, looksWritableAt, replicatingAt, applierFailedAt, semiSyncAt time.Time
	// committingSince is the start of the current run of commits without a pause.
	committingSince, lastCommitAt time.Time
	// sidecarAbsentAt is when its sidecar last did not run, and unfencedAt when its fence process did not either.
	sidecarAbsentAt, unfencedAt time.Time
	// mayAcknowledgeLate is set while docs/semi-sync.md allows it to acknowledge the commits of a former primary.
	mayAcknowledgeLate bool

	lastStatementAt  time.Time
	statementsAtOnce int

	serverStartedAt          time.Time
	beforeStatement          mysqlsim.State // before the sidecar's current statement
	sidecarStartedReceiverAt time.Time      // zero if the I/O thread is stopped, or somebody else has started it
	sidecarStarts            int
	refusals                 map[*Node]int // refused logins of its sidecar, by server
	refusesAccount           bool          // its server has refused the last login of the replication account
}

// watch runs the periodic checks until the run ends.
func (c *Cluster) watch() {
	for _, n := range c.Members {
		go n.watchStatus()
	}
	for range time.Tick(watchInterval) {
		for _, n := range c.Nodes {
			n.checkServer()
			n.applyLoad()
		}
		c.checkVirtualIP()
	}
}

func (n *Node) serverStarted() {
	n.c.trace.add(n.Name, "mysqld accepts connections")
	n.intent.forgetRuntimeSettings()
	n.serverStartedAt = machine.Now()
	n.wasWritable = false
	n.mayAcknowledgeLate = true
	n.sidecarStartedReceiverAt = time.Time{}
	n.allowLoginsAgain()
	n.checkDatadir()
	n.checkServer()
}

func (n *Node) checkServer() {
	st, up := n.Server()
	now := machine.Now()
	if n.Running() && !n.Sidecar.Running() && !n.Supervisor.Running() {
		n.unfencedAt = now
	}
	if !n.Sidecar.Running() {
		n.sidecarAbsentAt = now
	}
	if !up {
		return
	}

	st.Writable = st.Writable && !n.writableByMistake
	if st.Writable && !n.wasWritable {
		if n != n.c.Primary() || n.terms == 0 {
			n.terms++
			n.allowLoginsAgain()
		}
		n.madeWritableAt, n.operatorSetReadOnly = now, false
		n.intent = intent{}
		n.checkHasAcknowledgedWrites()
	}
	n.wasWritable = st.Writable
	if !st.ReadOnly { // a server that hangs or shuts down is presumed to be writable, and its fault is shown beside that
		n.looksWritableAt = now
	}
	if !n.Mysqld.Running() {
		return
	}

	if st.Writable {
		n.writableAt = now
		n.checkIsOnlyWritable()
	}
	if st.SemiSyncSource {
		n.semiSyncAt = now
	}
	if ch := st.Channel; ch != nil && ch.Connected && ch.ApplierRunning {
		n.replicatingAt = now
	}
	if st.Channel != nil && st.Channel.ApplierErrno != 0 {
		n.applierFailedAt = now
	}
	n.checkEventRunsOnce(st.Writable)
	n.c.checkSemiSync()
	if n == n.c.Primary() || n.Source() == n.c.Primary() && st.Channel.Connected && st.Channel.ApplierRunning {
		n.mayAcknowledgeLate = false
	}
	if st.Channel != nil {
		n.checkIntent(st.Channel)
		n.checkAcknowledgesOnlyPrimary(st)
		cannotStopReceiver := !n.DataDisk.Works() || n.c.Engine == mysqlsim.MariaDB && !st.Channel.ApplierRunning
		n.mayAcknowledgeLate = n.mayAcknowledgeLate || !n.Sidecar.Running() || cannotStopReceiver
	}
}

func (n *Node) wasPrimaryTwice() bool { return n.terms > 1 }

// checkIsOnlyWritable is invariants 17 and 18: no two servers accept writes at once.
func (n *Node) checkIsOnlyWritable() {
	if primary := n.c.Primary(); n != primary && primary.wasWritable && primary.Mysqld.Running() && n.whyNotFenced() == "" {
		n.c.Failf("%s is writable beside %s", n, primary)
	}
}

// whyNotFenced returns the exception of docs/limits.md under which a former primary may be writable now, or "".
func (n *Node) whyNotFenced() string {
	now := machine.Now()
	switch {
	case now.Sub(n.ResumedAt()) < resumeGrace, now.Sub(n.Mysqld.ResumedAt()) < resumeGrace:
		return "it has just resumed"
	case now.Before(n.c.splitBrainUntil):
		return "an operator has made a second server writable"
	case now.Sub(n.unfencedAt) < resumeGrace:
		return "neither its sidecar nor its fence process was running"
	}
	return ""
}

// ExcuseSplitBrain lets several servers be writable for d, because an operator is about to cause that.
func (c *Cluster) ExcuseSplitBrain(d time.Duration) { c.splitBrainUntil = machine.Now().Add(d) }

// acknowledged records the OK that a client has received.
func (c *Cluster) acknowledged(n *Node, id int64) {
	now := machine.Now()
	w := write{id: id, on: n, at: now}
	if now.Sub(n.lastCommitAt) > 2*time.Second {
		n.committingSince = now
	}
	n.lastCommitAt = now

	protected := c.SemiSync != Asynchronous || now.Sub(n.semiSyncAt) <= watchInterval && n.hasSemiSyncOn()
	if !protected && c.Failover {
		w.mayBeLost = "replication was asynchronous"
	}

	// An OK may arrive after a switchover, if the new primary has the row.
	if primary := c.Primary(); n != primary && primary.server != nil && !primary.server.HasRow(id) {
		c.note("%s, which is no longer the primary, acknowledges row %d", n, id)
		if w.mayBeLost == "" {
			w.mayBeLost = c.whyMayAcknowledgeLate(n)
		}
		if w.mayBeLost == "" {
			c.Failf("the former primary %s has acknowledged row %d, which the primary %s lacks", n, id, primary)
		}
	}
	c.clients.writes = append(c.clients.writes, w)
}

func (n *Node) hasSemiSyncOn() bool {
	st, _ := n.Server()
	return st.SemiSyncSource
}

// whyMayAcknowledgeLate returns the exception of docs/semi-sync.md under which a former primary may complete a commit.
func (c *Cluster) whyMayAcknowledgeLate(former *Node) string {
	for _, n := range c.Nodes {
		if n.Source() == former && n.mayAcknowledgeLate {
			return n.Name + " was not repointed yet"
		}
	}
	return ""
}

// excuseLoss marks the writes so far as covered by a documented exception.
func (c *Cluster) excuseLoss(reason string) {
	c.note("acknowledged writes may be lost from here: %s", reason)
	for i := range c.clients.writes {
		if w := &c.clients.writes[i]; w.mayBeLost == "" && machine.Now().Sub(w.at) < time.Minute {
			w.mayBeLost = reason
		}
	}
}

// checkHasAcknowledgedWrites is invariants 17 and 18: a server that is made writable has every acknowledged write.
func (n *Node) checkHasAcknowledgedWrites() {
	for _, w := range n.c.clients.writes {
		if w.mayBeLost == "" && !n.server.HasRow(w.id) {
			n.c.Failf("%s is writable, but lacks row %d, which %s acknowledged at %.3f", n, w.id, w.on, w.at.Sub(n.c.trace.began).Seconds())
			return
		}
	}
}

func (n *Node) beforeSidecarStatement() { n.beforeStatement, _ = n.Server() }

// afterSidecarStatement notes who has started the I/O thread, and reports whether the statement has changed anything.
func (n *Node) afterSidecarStatement() (changed bool) {
	st, _ := n.Server()
	n.writableByMistake = n.writableByMistake && st.Writable
	before, after := settingsOf(n.beforeStatement), settingsOf(st)
	if after.receives && !before.receives {
		n.sidecarStartedReceiverAt = machine.Now()
	}
	return before != after
}

// serverSettings is what the sidecar's statements control.
type serverSettings struct {
	source                                               string
	filters                                              int
	receives, applies, writable, waitsForAcks, sendsAcks bool
}

func settingsOf(st mysqlsim.State) serverSettings {
	s := serverSettings{writable: st.Writable, waitsForAcks: st.SemiSyncSource, sendsAcks: st.SemiSyncReplica}
	if ch := st.Channel; ch != nil {
		s.source, s.filters, s.receives, s.applies = ch.Host, len(ch.Filters), ch.ReceiverRunning, ch.ApplierRunning
	}
	return s
}

// checkAcknowledgesOnlyPrimary checks that a sidecar which knows the primary does not reconnect its server to a former
// one with semi-sync. That one may only be suspended, and is then writable for a moment when it resumes.
func (n *Node) checkAcknowledgesOnlyPrimary(st mysqlsim.State) {
	const settled = 5 * time.Second
	if !st.Channel.ReceiverRunning {
		n.sidecarStartedReceiverAt = time.Time{}
	}
	primary, started := n.c.Primary(), n.sidecarStartedReceiverAt
	if !st.SemiSyncReplica || n.Source() == primary || started.Sub(primary.madeWritableAt) < time.Second {
		return
	}
	if source := n.Source(); source != nil && source.Source() == primary { // a rebuild keeps a chain
		return
	}
	knows := n.statusAt.Sub(started) > settled && n.status.Writes != nil && n.status.Writes.Node == primary.Name
	if knows && n.statusAt.Sub(started) < 2*settled && primary.wasWritable {
		n.c.Failf("the sidecar on %s has started the I/O thread with semi-sync towards %s, although %s is the primary", n, n.Source(), primary)
	}
}

// checkNoSecret is invariant 13.
func (c *Cluster) checkNoSecret(where, text string) {
	if strings.Contains(text, sidecarPassword) || strings.Contains(text, replicationPassword) {
		c.Failf("a password is in %s", where)
	}
}

// checkNoBusyLoop fails if a server gets statements without a pause. They take no time here, so the run would never end.
func (n *Node) checkNoBusyLoop(s mysqlsim.Statement) {
	if now := machine.Now(); !now.Equal(n.lastStatementAt) {
		n.lastStatementAt, n.statementsAtOnce = now, 0
	}
	if n.statementsAtOnce++; n.statementsAtOnce > maxStatementsAtOnce {
		n.c.Failf("%s gets statements in a loop without a pause, such as: %s", n, oneLine(s.Text))
		time.Sleep(time.Second)
	}
}
