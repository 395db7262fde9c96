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

// printStatus prints the most urgent first: the verdict, recent failovers, the nodes, their problems.
func printStatus(w io.Writer, s admin.Status) {
	printClusterVerdict(w, s)
	for _, f := range s.RecentFailovers {
		printRecentFailover(w, f, s.Time)
	}

	safeFprintf(w, "\n")
	printNodesTable(w, s)

	var problems strings.Builder
	for _, n := range s.Nodes {
		if s.Writes != nil && n.Detail != "" && n.Detail == s.Writes.Reason {
			safeFprintf(&problems, "%s: waiting for a writable primary (see above)\n", n.Name)
			continue
		}
		if s.Writes != nil && n.Hint != "" && n.Hint == s.Writes.Hint {
			n.Hint = "see above"
		}
		printNodeProblems(&problems, n)
	}
	for _, a := range s.Arbiters {
		if a.Detail != "" {
			safeFprintf(&problems, "%s: %s\n", a.Name, a.Detail)
			printStatusFix(&problems, a.Hint)
		}
	}
	printClusterProblems(&problems, s)
	if problems.Len() > 0 {
		_, _ = io.WriteString(w, "\n"+problems.String())
	}

	safeFprintf(w, "\ncluster %s, seen by %s at %s; Raft leader (unrelated to the primary): %s\n", s.Cluster, s.Node, stampText(s.Time), cmp.Or(s.Leader, "none"))
	if lease := rebuildLeaseText(s); lease != "" {
		safeFprintf(w, "rebuild lease: %s\n", lease)
	}
	if s.Retry != nil && s.Retry.WaitingFor != "" {
		safeFprintf(w, "%s\n", retryText(s.Node, *s.Retry))
	}
	if s.RepairLease != nil {
		safeFprintf(w, "repair lease: %s\n", repairLeaseText(s.RepairLease))
	}
	printScanSummary(w, s.Nodes)
}

// printStatusFix prints the advice for the statement above it, if there is any.
func printStatusFix(w io.Writer, fix string) {
	if fix != "" {
		safeFprintf(w, "  Fix: %s\n", fix)
	}
}

func printClusterVerdict(w io.Writer, s admin.Status) {
	verdict := admin.VerdictOf(s)
	safeFprintf(w, "%s\n", verdict.Summary)
	printCertificateWarnings(w, s, true) // first, because they cause the other problems

	if s.Writes != nil && s.Writes.Reason != "" {
		safeFprintf(w, "%s: %s\n", writesLabel(*s.Writes), s.Writes.Reason)
		printStatusFix(w, s.Writes.Hint)
	}

	safeFprintf(w, "%s\n", verdict.Failover)
	if s.FailoverSeconds != nil && s.Failover != nil {
		printStatusFix(w, s.Failover.Fix)
	}

	if s.SemiSync != nil {
		safeFprintf(w, "%s\n", s.SemiSync.Summary)
	}
	if s.FailoverSeconds != nil && s.Verdict.State == "" {
		safeFprintf(w, "the sidecar on %s is too old to report data loss: look for failovers in `resilver history`\n", s.Node)
	}
}

// printCertificateWarnings prints either the warnings of expired certificates, or the others.
func printCertificateWarnings(w io.Writer, s admin.Status, expired bool) {
	for _, warning := range s.Certificates {
		if warning.Expired == expired {
			safeFprintf(w, "certificates: %s\n", warning.Text)
			printStatusFix(w, warning.Fix)
		}
	}
}

// writesLabel is a line prefix that the manual tells people to look for.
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

func printRecentFailover(w io.Writer, f admin.RecentFailover, now state.Stamp) {
	age := state.FormatDuration(now.Sub(f.Time.Time))
	safeFprintf(w, "\nFailover %s -> %s at %s (%s ago), write downtime %s\n", f.From, f.To, stampText(f.Time), age, secondsText(f.WriteDowntimeSeconds))
	safeFprintf(w, "  cause: %s\n", f.CauseMessage)
	safeFprintf(w, "  %s\n", f.DataLossMessage)
	if f.AckedBy != "" {
		safeFprintf(w, "  acknowledged by %s\n", f.AckedBy)
	}
	printStatusFix(w, f.Fix)
	if f.UnmanagedWarning != "" {
		safeFprintf(w, "  %s\n", f.UnmanagedWarning)
	}
}

func printNodesTable(w io.Writer, s admin.Status) {
	rows := [][]string{{"NODE", "ROLE", "HEALTH", "LAG", "DONOR", "VERSION", "ADDRESS", "NOTE"}}
	for _, n := range s.Nodes {
		donor := "-"
		if n.DonorState == admin.DonorBackuping {
			donor = string(n.DonorState)
		}
		lag := secondsOrDash(n.LagSeconds)
		if n.Reason == state.SidecarUnreachable { // its last report is out of date
			lag = "-"
		}
		role, health := roleAndHealth(n)
		rows = append(rows, []string{n.Name, role, health, lag, donor, orDash(n.Version), orDash(n.Address), nodeNoteText(n)})
	}
	for _, a := range s.Arbiters {
		rows = append(rows, []string{a.Name, string(state.RoleArbiter), string(a.Health), "-", "-", "-", orDash(a.Address), ""})
	}
	printTable(w, rows)
}

// roleAndHealth are more specific than the JSON values, which are "unknown" for any node without a source.
func roleAndHealth(n admin.NodeStatus) (role, health string) {
	role, health = string(n.Role), string(n.Health)
	if n.Role == state.RoleUnknown && n.Reason == state.FormerPrimary {
		role = "ex-primary"
	}
	if n.Health == state.HealthUnknown && (n.Reason == state.FormerPrimary || n.Reason == state.NoSource) {
		health = "read-only"
	}
	return role, health
}

func printNodeProblems(w io.Writer, n admin.NodeStatus) {
	if n.Detail != "" {
		lines := conditionLines(n)
		safeFprintf(w, "%s: %s\n", n.Name, lines[0])
		for _, line := range lines[1:] {
			safeFprintf(w, "  %s\n", line)
		}
		if n.Hint == "" && (state.State{Conditions: n.Outlook}).Is(state.Temporary) {
			printStatusFix(w, "no action is needed")
		}
		printStatusFix(w, n.Hint)
	}

	if n.Drill != nil && n.Drill.Outcome == model.Failed {
		safeFprintf(w, "%s: %s failed at %s: %s\n", n.Name, n.Drill.Trigger, stampText(n.Drill.Ended), n.Drill.Error)
		printStatusFix(w, n.Drill.Hint)
	}
}

// conditionLines is a node's detail with one condition a line, unless another release has worded it.
func conditionLines(n admin.NodeStatus) []string {
	is := state.State{Conditions: n.Conditions}
	if is.Describe(n.Outlook...).Detail != n.Detail {
		return []string{n.Detail}
	}

	var lines []string
	for _, c := range slices.Concat(is.Displayed(), n.Outlook) {
		repeated := c.ID == state.ErrantTransactions && slices.ContainsFunc(n.Outlook, func(refusal state.Condition) bool {
			return c.Quoted != "" && strings.Contains(refusal.Quoted, c.Quoted)
		})
		irrelevant := c.ID == state.NeverRebuilt && is.Explained()
		if c.ID == state.Fenced { // it quotes only the lack of quorum again
			c.Quoted = ""
		}
		if !repeated && !irrelevant {
			lines = append(lines, c.Detail())
		}
	}
	return lines
}

const renewExpiredHint = "renew the expired certificates (see above), and start any sidecar that is down"

func printClusterProblems(w io.Writer, s admin.Status) {
	for _, address := range s.NeverSeen {
		safeFprintf(w, "%s: no sidecar has responded at this address (cluster.join)\n", address)
		printStatusFix(w, "start resilver on that host; if the host is gone for good, run `resilver node remove NODE` on any node")
	}

	if !s.IsolatedSince.IsZero() {
		safeFprintf(w, "%s: %s\n", s.Node, &model.Isolation{Since: s.IsolatedSince, LeaderKnown: s.Quorum, Reachable: s.Reachable, Unreachable: s.Unreachable, Refused: s.Refused})
		switch {
		case s.Refused != "":
		case s.HasExpiredCertificate():
			printStatusFix(w, renewExpiredHint)
		default:
			printStatusFix(w, "start the unreachable sidecars, or restore the network")
		}
	} else if s.Leader == "" && s.HasExpiredCertificate() {
		safeFprintf(w, "no quorum: rebuilds and failovers are blocked\n")
		printStatusFix(w, renewExpiredHint)
	} else if s.Leader == "" { // an older sidecar does not report quorum
		safeFprintf(w, "no quorum: rebuilds and failovers are blocked\n")
		printStatusFix(w, "start a majority of the sidecars; a new cluster needs every node of cluster.join")
	}

	if len(s.AwaitingUpgrade) > 0 {
		safeFprintf(w, "%s\n", state.UpgradePendingMessage(s.AwaitingUpgrade))
	}
	for _, node := range s.Downgraded {
		safeFprintf(w, "%s\n", state.OutdatedSidecarMessage(node))
	}
	for _, p := range s.Pauses {
		safeFprintf(w, "%s\n", pauseText(p))
		printStatusFix(w, "when the pause is no longer needed, "+p.Hint())
	}
	if s.Breaker.Open {
		safeFprintf(w, "breaker: OPEN since %s: %s; rebuilds are suspended\n", stampText(s.Breaker.Since), s.Breaker.Reason)
		printStatusFix(w, "find the cause in `resilver history`, then run `resilver ack` on any node")
	}
	printSecretFindings(w, s.Secret)
	printCertificateWarnings(w, s, false)
}

// nodeNoteText says in a few words what is going on with a node.
func nodeNoteText(n admin.NodeStatus) string {
	if p := n.Rebuild; p != nil {
		switch text := progressText(*p); {
		case p.Trigger == state.TriggerRollback:
			return "rollback: " + text
		case p.IsDrill():
			return p.Trigger + " from " + p.Donor + ": " + text
		default:
			return "from " + p.Donor + ": " + text
		}
	}
	if is := (state.State{Conditions: n.Conditions}); is.Has(state.NoData) || is.Has(state.Starting) {
		return "first start, see below"
	}

	var notes []string
	if held := n.ThreadHolders.Describe(); held != "" && n.Reason != state.SidecarUnreachable {
		notes = append(notes, held)
	}
	switch {
	case n.Reason == "":
	case n.Detail != "":
		notes = append(notes, string(n.Reason)+", see below")
	case n.Health != state.HealthHealthy:
		notes = append(notes, string(n.Reason))
	}
	return strings.Join(notes, "; ")
}

func pauseText(p model.Pause) string {
	until := resumeCommandText(p.Node)
	if !p.Until.IsZero() {
		until = p.Until.String()
	}
	return fmt.Sprintf("paused: %s, by %s, until %s: %s", cmp.Or(p.Node, "the cluster"), orDash(p.By), until, p.Reason)
}
