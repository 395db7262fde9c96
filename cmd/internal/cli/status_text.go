package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// printStatus prints the most urgent information first: the verdict, recent failovers, the nodes, and their problems.
func printStatus(w io.Writer, status admin.Status) {
	printClusterVerdict(w, status)
	for _, failover := range status.RecentFailovers {
		printRecentFailover(w, failover, status.Time)
	}

	safeFprintf(w, "\n")
	printNodesTable(w, status)

	var problems strings.Builder
	printProblemsOfAllNodes(&problems, status)
	printClusterProblems(&problems, status)
	if problems.Len() > 0 {
		_, _ = io.WriteString(w, "\n"+problems.String())
	}

	safeFprintf(w, "\ncluster %s, seen by %s at %s; Raft leader (unrelated to the primary): %s\n",
		status.Cluster, status.Node, stampText(status.Time), cmp.Or(status.Leader, "none"))
	if lease := rebuildLeaseText(status); lease != "" {
		safeFprintf(w, "rebuild lease: %s\n", lease)
	}
	if status.Retry != nil && status.Retry.WaitingFor != "" {
		safeFprintf(w, "%s\n", interruptedCloneText(status.Node, *status.Retry))
	}
	if status.RepairLease != nil {
		safeFprintf(w, "repair lease: %s\n", repairLeaseText(status.RepairLease))
	}
	printScanSummary(w, status.Nodes)
}

// printProblemsOfAllNodes prints the problems of the data nodes and the arbiters. The top of the status has already
// explained any problem with writes (status.Writes). A node with the same reason or fix therefore gets only "see
// above".
func printProblemsOfAllNodes(w io.Writer, status admin.Status) {
	writes := status.Writes
	for _, node := range status.Nodes {
		if writes != nil && node.Detail != "" && node.Detail == writes.Reason {
			safeFprintf(w, "%s: waiting for a writable primary (see above)\n", node.Name)
			continue
		}
		if writes != nil && node.Hint != "" && node.Hint == writes.Hint {
			node.Hint = "see above"
		}
		printNodeProblems(w, node)
	}

	for _, arbiter := range status.Arbiters {
		if arbiter.Detail != "" {
			safeFprintf(w, "%s: %s\n", arbiter.Name, arbiter.Detail)
			printStatusFix(w, arbiter.Hint)
		}
	}
}

// printStatusFix prints an indented "Fix:" line below a problem in the output of `resilver status`. It prints nothing
// if fix is empty.
func printStatusFix(w io.Writer, fix string) {
	if fix != "" {
		safeFprintf(w, "  Fix: %s\n", fix)
	}
}

// printClusterVerdict prints the first lines of the status: the cluster's overall health, expired certificates, any
// problem with writes, and the state of automatic failover and semi-sync.
func printClusterVerdict(w io.Writer, status admin.Status) {
	verdict := admin.VerdictOf(status)
	safeFprintf(w, "%s\n", verdict.Summary)
	printCertificateWarnings(w, status, true) // first, because they cause the other problems

	if status.Writes != nil && status.Writes.Reason != "" {
		safeFprintf(w, "%s: %s\n", writesLabel(*status.Writes), status.Writes.Reason)
		printStatusFix(w, status.Writes.Hint)
	}

	safeFprintf(w, "%s\n", verdict.Failover)
	if status.FailoverSeconds != nil && status.Failover != nil {
		printStatusFix(w, status.Failover.Fix)
	}

	if status.SemiSync != nil {
		safeFprintf(w, "%s\n", status.SemiSync.Summary)
	}
	for _, virtualIP := range status.VirtualIPs {
		safeFprintf(w, "%s\n", virtualIP.Summary)
	}
	if status.Backups != nil {
		safeFprintf(w, "%s\n", status.Backups.Summary)
	}
	if status.BinlogArchive != nil {
		safeFprintf(w, "%s\n", status.BinlogArchive.Summary)
	}
	if upgrade := status.Upgrade; upgrade != nil {
		safeFprintf(w, "upgrade: %s\n  Next: %s\n", upgrade.Summary, upgrade.Next)
		if upgrade.WayBack != "" {
			safeFprintf(w, "  Way back: %s\n", upgrade.WayBack)
		}
	}
	if status.FailoverSeconds != nil && status.Verdict.State == "" {
		safeFprintf(w, "the sidecar on %s is too old to report data loss: look for failovers in `resilver history`\n", status.Node)
	}
}

// printCertificateWarnings prints either the warnings about expired certificates or all other certificate warnings, as
// selected by wantExpired.
func printCertificateWarnings(w io.Writer, status admin.Status, wantExpired bool) {
	for _, warning := range status.Certificates {
		if warning.Expired == wantExpired {
			safeFprintf(w, "certificates: %s\n", warning.Text)
			printStatusFix(w, warning.Fix)
		}
	}
}

// writesLabel returns the prefix of the status line about writes. The manual tells people to look for these prefixes.
func writesLabel(writes state.Writes) string {
	switch {
	case writes.Unknown:
		return "WRITES ARE UNCONFIRMED"
	case writes.Blocked:
		return "WRITES ARE BLOCKED"
	case writes.Node != "":
		return "writes go to " + writes.Node
	case writes.Isolated:
		return "THIS NODE TAKES NO WRITES"
	case writes.Starting:
		return "starting"
	}
	return "NO NODE TAKES WRITES"
}

func printRecentFailover(w io.Writer, failover admin.RecentFailover, now state.Stamp) {
	age := state.FormatDuration(now.Sub(failover.Time.Time))
	safeFprintf(w, "\nFailover %s -> %s at %s (%s ago), write downtime %s\n",
		failover.From, failover.To, stampText(failover.Time), age, secondsText(failover.WriteDowntimeSeconds))
	safeFprintf(w, "  cause: %s\n", failover.CauseMessage)
	safeFprintf(w, "  %s\n", failover.DataLossMessage)
	if failover.AckedBy != "" {
		safeFprintf(w, "  acknowledged by %s\n", failover.AckedBy)
	}
	printStatusFix(w, failover.Fix)
	if failover.SchemaWarning != "" {
		safeFprintf(w, "  %s\n", failover.SchemaWarning)
	}
	if failover.UnmanagedWarning != "" {
		safeFprintf(w, "  %s\n", failover.UnmanagedWarning)
	}
}

func printNodesTable(w io.Writer, status admin.Status) {
	rows := [][]string{{"NODE", "ROLE", "HEALTH", "LAG", "DONOR", "VERSION", "ADDRESS", "NOTE"}}
	for _, node := range status.Nodes {
		donor := "-"
		if node.DonorState == admin.DonorBackuping {
			donor = string(node.DonorState)
		}
		lag := secondsOrDash(node.LagSeconds)
		if node.Reason == state.SidecarUnreachable { // its last report is out of date
			lag = "-"
		}
		role, health := roleAndHealth(node)
		rows = append(rows, []string{node.Name, role, health, lag, donor, orDash(node.Version), orDash(node.Address), nodeNoteText(node)})
	}
	for _, arbiter := range status.Arbiters {
		rows = append(rows, []string{arbiter.Name, string(state.RoleArbiter), string(arbiter.Health), "-", "-", "-", orDash(arbiter.Address), ""})
	}
	printTable(w, rows)
}

// roleAndHealth returns the ROLE and HEALTH columns of the status table. They are the values that the sidecar reports,
// with two exceptions. The unknown role of a former primary is shown as "ex-primary". The unknown health of a former
// primary, or of another node without a replication source, is shown as "read-only".
func roleAndHealth(node admin.NodeStatus) (role, health string) {
	role, health = string(node.Role), string(node.Health)
	if node.Role == state.RoleUnknown && node.Reason == state.FormerPrimary {
		role = "ex-primary"
	}
	if node.Health == state.HealthUnknown && (node.Reason == state.FormerPrimary || node.Reason == state.NoSource) {
		health = "read-only"
	}
	return role, health
}

// printNodeProblems prints a node's problems and how to fix them. If there is no fix and the problem is expected to
// clear without an operator, it prints that no action is needed. If the node's last test rebuild or backup (node.Drill)
// has failed, it also prints that error.
func printNodeProblems(w io.Writer, node admin.NodeStatus) {
	if node.Detail != "" {
		lines := conditionLines(node)
		safeFprintf(w, "%s: %s\n", node.Name, lines[0])
		for _, line := range lines[1:] {
			safeFprintf(w, "  %s\n", line)
		}
		if node.Hint == "" && (state.State{Conditions: node.Outlook}).Is(state.Temporary) {
			printStatusFix(w, "no action is needed")
		}
		printStatusFix(w, node.Hint)
	}

	if node.Drill != nil && node.Drill.Outcome == model.Failed {
		safeFprintf(w, "%s: %s failed at %s: %s\n", node.Name, node.Drill.Trigger, stampText(node.Drill.Ended), node.Drill.Error)
		printStatusFix(w, node.Drill.Hint)
	}
}

// conditionLines returns the description of a node's problems, node.Detail, as separate lines. There is one line for
// each problem, and one for each statement about what will happen next (node.Outlook). The lines are rebuilt from
// node.Conditions and node.Outlook. If those do not reproduce node.Detail, as with a sidecar of another release,
// node.Detail is returned as the only line.
func conditionLines(node admin.NodeStatus) []string {
	nodeState := state.State{Conditions: node.Conditions}
	if nodeState.Describe(node.Outlook...).Detail != node.Detail {
		return []string{node.Detail}
	}

	var lines []string
	for _, condition := range slices.Concat(nodeState.Displayed(), node.Outlook) {
		quotesCondition := func(refusal state.Condition) bool {
			return condition.Quoted != "" && strings.Contains(refusal.Quoted, condition.Quoted)
		}
		// Skip errant transactions that a later line quotes too. Also skip "resilver never rebuilds the primary" if
		// another condition explains the fault.
		repeated := condition.ID == state.ErrantTransactions && slices.ContainsFunc(node.Outlook, quotesCondition)
		irrelevant := condition.ID == state.NeverRebuilt && nodeState.Explained()
		if repeated || irrelevant {
			continue
		}

		if condition.ID == state.Fenced { // its quoted text would only repeat that there is no quorum
			condition.Quoted = ""
		}
		lines = append(lines, condition.Detail())
	}
	return lines
}

const renewExpiredHint = "renew the expired certificates (see above), and start any sidecar that is down"

// printClusterProblems prints the problems that concern the whole cluster, such as missing sidecars, a lost quorum,
// pauses, rebuilds suspended by the circuit breaker, and expiring certificates.
func printClusterProblems(w io.Writer, status admin.Status) {
	for _, address := range status.NeverSeen {
		safeFprintf(w, "%s: no sidecar has responded at this address (cluster.join)\n", address)
		printStatusFix(w, "start resilver on that host; if the host is gone for good, run `resilver node remove NODE` on any node")
	}
	printQuorumProblem(w, status)

	if len(status.AwaitingUpgrade) > 0 {
		safeFprintf(w, "%s\n", state.UpgradePendingMessage(status.AwaitingUpgrade))
	}
	for _, node := range status.Downgraded {
		safeFprintf(w, "%s\n", state.OutdatedSidecarMessage(node))
	}

	for _, pause := range status.Pauses {
		safeFprintf(w, "%s\n", pauseText(pause))
		printStatusFix(w, "when the pause is no longer needed, "+pause.Hint())
	}
	if breaker := status.Breaker; breaker.Open {
		safeFprintf(w, "breaker: OPEN since %s: %s; rebuilds are suspended\n", stampText(breaker.Since), breaker.Reason)
		printStatusFix(w, "find the cause in `resilver history`, then run `resilver ack` on any node")
	}

	printBackupProblems(w, status.Backups)
	printArchiveNotices(w, status.BinlogArchive)
	for _, difference := range status.BackupDifferences {
		safeFprintf(w, "backups: %s\n", difference.Text)
		printStatusFix(w, difference.Fix)
	}
	printSecretFindings(w, status.Secret)
	printCertificateWarnings(w, status, false)
	for _, obstacle := range status.CloneObstacles {
		safeFprintf(w, "donors: %s\n", obstacle.Text)
		printStatusFix(w, obstacle.Fix)
	}
}

// printQuorumProblem prints a problem and its fix if the cluster has no Raft leader, or if this node has lost contact
// with the leader or with all other nodes.
func printQuorumProblem(w io.Writer, status admin.Status) {
	var fix string
	switch {
	case !status.IsolatedSince.IsZero():
		safeFprintf(w, "%s: %s\n", status.Node, &model.Isolation{
			Since:       status.IsolatedSince,
			LeaderKnown: status.Quorum,
			Reachable:   status.Reachable,
			Unreachable: status.Unreachable,
			Refused:     status.Refused,
		})
		if status.Refused != "" {
			return
		}
		fix = "start the unreachable sidecars, or restore the network"
	case status.Leader == "": // an older sidecar does not report quorum
		safeFprintf(w, "no quorum: rebuilds and failovers are blocked\n")
		fix = "start a majority of the sidecars; a new cluster needs every node of cluster.join"
	default:
		return
	}

	if status.HasExpiredCertificate() {
		fix = renewExpiredHint
	}
	printStatusFix(w, fix)
}

// nodeNoteText returns the NOTE column of the status table: the progress of a rebuild, or a few words on a problem.
func nodeNoteText(node admin.NodeStatus) string {
	if rebuild := node.Rebuild; rebuild != nil {
		progress := progressText(*rebuild)
		switch {
		case !rebuild.Kind().NeedsDonor():
			return rebuild.Trigger + ": " + progress
		case !rebuild.ChangesServer():
			return rebuild.Trigger + " from " + rebuild.Donor + ": " + progress
		default:
			return "from " + rebuild.Donor + ": " + progress
		}
	}

	nodeState := state.State{Conditions: node.Conditions}
	if nodeState.Has(state.NoData) || nodeState.Has(state.Starting) {
		return "first start, see below"
	}

	var notes []string
	threadsNote := node.ThreadHolders.Describe()
	if threadsNote != "" && node.Reason != state.SidecarUnreachable {
		notes = append(notes, threadsNote)
	}
	if node.Reason != "" {
		if node.Detail != "" {
			notes = append(notes, string(node.Reason)+", see below")
		} else if node.Health != state.HealthHealthy {
			notes = append(notes, string(node.Reason))
		}
	}
	return strings.Join(notes, "; ")
}

func pauseText(pause model.Pause) string {
	until := resumeCommandText(pause.Node)
	if !pause.Until.IsZero() {
		until = pause.Until.String()
	}
	return fmt.Sprintf("paused: %s, by %s, until %s: %s", cmp.Or(pause.Node, "the cluster"), orDash(pause.By), until, pause.Reason)
}
