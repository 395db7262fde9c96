package manual

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/state"
)

// placeholder matches what a message prints in place of a missing argument.
var placeholder = regexp.MustCompile(`\b(OBJECT|AT|ERRNO|STEP|PATH|SPAN|FREE|SIZE|LIMIT|WAY|N)\b`)

// exampleObjects holds a typical value for each message that names an object.
var exampleObjects = map[state.ID]string{
	"on-role-failed": "`primary`", "on-role-ran": "`primary`", "crash-dispute": "db2",
	"left-closed": "20261220-020322-ZF7I6R", "rebuilding": "auto", "leaving": "auto",
	"not-cured": "`paused`", "not-following": "`errant`", "copy-waits": "`paused`", "not-rebuilt": "`disk-space`",
	"not-proven": "MySQL 8.0", "by-word-only": "MySQL 8.0", "binlogs-deleted": "binlog.000042",
	"unleased": "…", "not-failed-over": "…", "other-flavor": "…", "virtual-ip-failed": "…",
}

// examplePaths has no default, because a fix may tell the reader to delete the path.
var examplePaths = map[state.ID]string{
	"half-repaired": "/var/lib/mysql/resilver.repair", "ownership": "/var/lib/mysql",
	"own-account": "/run/mysqld/mysqld.sock", "server-down": "/run/mysqld/mysqld.sock",
	"disk-full": "/var/lib/mysql", "no-inodes": "/var/lib/mysql", "disk-read-only": "/var/lib/mysql", "disk-silent": "/var/lib/mysql",
	"disk-hung": "/var/lib/mysql", "external-source-removed": "/var/lib/resilver/external-source.json",
}

// exampleCondition returns a condition of db2 with typical arguments.
func exampleCondition(id state.ID) state.Condition {
	c := state.Condition{ID: id, Node: "db1", Source: "db3", Object: exampleObjects[id], Step: "stop", Path: examplePaths[id]}
	if id == "events-stopped" || id == "crash-possible-loss" { // these name the affected node
		c.Node = "db2"
	}

	if strings.HasPrefix(string(id), "external-source") {
		c.Source = "old.example.com:3306"
	}

	// Optional arguments stay out, because they would read as fixed values.
	missing := placeholder.FindAllString(c.Message(), -1)
	if slices.Contains(missing, "ERRNO") {
		c.Errno = 3100
	}
	if slices.Contains(missing, "AT") {
		c.At = state.StampOf(time.Date(2026, 12, 20, 2, 0, 0, 0, time.UTC))
	}
	return c
}

// TestExamplesAreComplete fails if a new message needs an argument that exampleCondition does not supply.
func TestExamplesAreComplete(t *testing.T) {
	for line := range strings.Lines(reasonsTable(t) + otherConditionsTable(t)) {
		if name := placeholder.FindString(line); name != "" {
			t.Errorf("no example value for %s in %s", name, line)
		}
	}
}

// fixText returns a condition's manual fix, with the command for MariaDB if that differs.
func fixText(id state.ID) string {
	c := exampleCondition(id)
	c.CustomHint = "see `resilver status`"
	if id.Is(state.ChecksumMismatch) {
		c.CustomHint = "see [how differences are handled](scan.md#how-differences-are-handled)"
	}
	if id == state.ReceiverStopped || id == state.ThreadsStopped { // the primary is named only for a stranded replica
		c.Node = ""
		return c.HintOn("db2") + ", or `resilver rejoin` if its source is a former primary that has not rejoined"
	}
	fix := cmp.Or(c.HintOn("db2"), "–")

	c.MariaDB = true
	if cmp.Or(c.HintOn("db2"), "–") != fix {
		fix += " (MariaDB: `" + strings.Split(c.HintOn("db2"), "`")[1] + "`)"
	}
	return fix
}

// reasonsTable lists each condition that has a reason, with its automatic recovery steps and its manual fix.
func reasonsTable(*testing.T) string {
	var b strings.Builder
	b.WriteString("| Reason | Class | Example message | Automatic steps | Manual fix |\n|---|---|---|---|---|\n")
	for _, r := range state.ConditionDocs() {
		if r.Reason == "" {
			continue
		}
		name := codeSpans(r.Reason)
		if r.ID != r.Reason {
			name += " (" + codeSpans(r.ID) + ")"
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n", name, codeSpans(r.Class), exampleCondition(r.ID).Message(), codeSpans(r.Remedies...), fixText(r.ID))
	}
	return b.String()
}

// otherConditionsTable lists the conditions that have no reason, including the outlooks.
func otherConditionsTable(*testing.T) string {
	var b strings.Builder
	b.WriteString("| ID | Example message | Manual fix |\n|---|---|---|\n")
	for _, r := range state.ConditionDocs() {
		if r.Reason == "" {
			fmt.Fprintf(&b, "| %s | %s | %s |\n", codeSpans(r.ID), exampleCondition(r.ID).Message(), fixText(r.ID))
		}
	}
	return b.String()
}

// allowedUsesTable shows what a replica may still be used for under each condition. Conditions with the same effect
// share a row.
func allowedUsesTable(t *testing.T) string {
	var rows []string
	idsByRow := map[string][]state.ID{}
	for _, r := range state.ConditionDocs() {
		if r.ID.Is(state.ThreadFault) && !r.ID.Is(state.Temporary) && r.ID != state.Stalled { // the row for "standstill" represents these
			continue
		}

		s := state.State{Role: state.RoleReplica, Direct: true}.With(exampleCondition(r.ID))
		row := ""
		for _, use := range []state.Use{state.Read, state.CountAsServing, state.Donate, state.HoldOnlyCopy, state.Read | state.Promote} {
			switch {
			case s.May(use) != state.Yes:
				row += " no |"
			case use&state.Promote != 0 && s.May(state.PromoteFirst) != state.Yes:
				row += " if no other is better |"
			default:
				row += " yes |"
			}
		}

		row += " " + promotedByFailover(t, s) + " |"

		if idsByRow[row] == nil && strings.Count(row, "yes") < 6 {
			rows = append(rows, row)
		}
		idsByRow[row] = append(idsByRow[row], r.ID)
	}

	slices.SortStableFunc(rows, func(a, b string) int { return strings.Count(b, "yes") - strings.Count(a, "yes") })
	text := "| Condition | Serves reads | Counts for `keep-serving` | Can be a donor | Counts as healthy for `--wipe-first` | [`/candidate`](reference.md#ports-and-routes) | Promoted by a failover |\n|---|---|---|---|---|---|---|\n"
	for _, row := range rows {
		text += "| " + codeSpans(idsByRow[row]...) + " |" + row + "\n"
	}
	return text
}

// promotedByFailover says whether a failover promotes a replica in the state s. It ranks two such replicas.
func promotedByFailover(t *testing.T, s state.State) string {
	running := state.ThreadStatus{Running: state.ThreadRunning}
	cluster := promotion.Cluster{Purpose: promotion.Failover, Primary: promotion.Primary{Name: "db1", ServerUUID: "db1"}}
	for _, name := range []string{"db2", "db3"} {
		n := promotion.Node{Name: name}
		n.Report = state.Report{Reachable: true, Conditions: s.Conditions}
		n.Observation = state.Observation{
			Reachable: true, Flavor: "mariadb", VersionNumber: 101118, ServerUUID: name, ReadOnly: true, LogBin: true, LogUpdates: true,
			Sources: []state.SourceStatus{{UUID: "db1", Receiver: running, Applier: running, AutoPosition: true}},
		}
		cluster.Replicas = append(cluster.Replicas, n)
	}
	ranking, err := promotion.Rank(cluster)
	if err != nil {
		t.Fatal(err)
	}

	switch best := ranking[0]; {
	case s.Has(state.NotReplicating):
		return "if its SQL thread runs"
	case !best.Eligible(), s.Has("heir"), s.Has(state.SecondWriter): // those two are writable
		return "no"
	case best.SchemaDifference.Reason != "":
		return "[if all replicas show the same](failover.md#schema-differences)"
	case len(best.Drawbacks) > 0:
		return "if no other is better"
	case s.FailoverBlocker().ID != "": // the ranking takes such a condition from a probe, not from the report
		return "no"
	}
	return "yes"
}

// codeSpans formats names as Markdown code, or returns a dash if there are none.
func codeSpans[T ~string](names ...T) string {
	var out []string
	for _, name := range names {
		if name != "" {
			out = append(out, "`"+string(name)+"`")
		}
	}
	return cmp.Or(strings.Join(out, ", "), "–")
}

// errorNumbersTable lists every known error number. Numbers with the same meaning share a row.
func errorNumbersTable(*testing.T) string {
	var rows []string
	numbers := map[string][]string{}
	for _, e := range state.ErrorDocs() {
		engine := map[string]string{"": "both", "mysql": "MySQL", "mariadb": "MariaDB"}[e.Engine]
		thread := strings.NewReplacer("receiver", "I/O", "applier", "SQL").Replace(e.Thread)
		number := strconv.Itoa(e.Errno)
		if e.Observed {
			number = "**" + number + "**"
		}
		row := fmt.Sprintf("| %s | %s | %s | `%s` |\n", thread, engine, e.Description, e.Reason)
		if numbers[row] == nil {
			rows = append(rows, row)
		}
		numbers[row] = slices.Compact(append(numbers[row], number)) // some numbers have several messages
	}

	text := "| Error | Thread | Server | Cause | Reason |\n|---|---|---|---|---|\n"
	for _, row := range rows {
		text += "| " + strings.Join(numbers[row], ", ") + " " + row
	}
	return text
}
