package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"resilver/config/size"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func (a *app) historyCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "history [ID]",
		GroupID: "monitoring",
		Args:    cobra.MaximumNArgs(1),
		Short:   "List rebuilds and failovers, newest first, or show one in full",
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				return fetchAndPrint(a, c, "history", func(records []model.Record) { printHistory(a.Stdout, records) })
			}
			return a.withClient(c, requestTimeout, func(client *admin.Client, ctx context.Context) error {
				return a.showHistoryEntry(ctx, client, args[0])
			})
		},
	}
}

// showHistoryEntry prints the history entry with the given id. A prefix of the id is enough if it is unique.
func (a *app) showHistoryEntry(ctx context.Context, client *admin.Client, id string) error {
	type entry = withRawJSON[model.Record]

	raw, err := client.Get(ctx, "history")
	if err != nil {
		return err
	}
	matches, err := decodeResponse[[]entry](raw)
	if err != nil {
		return err
	}

	if exact := slices.IndexFunc(matches, func(e entry) bool { return e.value.ID == id }); exact >= 0 {
		matches = matches[exact : exact+1]
	}
	matches = slices.DeleteFunc(matches, func(e entry) bool { return !strings.HasPrefix(e.value.ID, id) })

	switch {
	case len(matches) == 0:
		return &usageError{fmt.Errorf("the history has no entry %s: `resilver history` lists them", id)}
	case len(matches) > 1:
		return &usageError{fmt.Errorf("%d entries begin with %s: give more of the id", len(matches), id)}
	case a.wantsJSON():
		return a.printJSON([]json.RawMessage{matches[0].raw})
	}
	printRecord(a.Stdout, matches[0].value)
	return nil
}

func printHistory(w io.Writer, records []model.Record) {
	if len(records) == 0 {
		safeFprintf(w, "no rebuilds or failovers yet\n")
		return
	}

	rows := [][]string{
		{"ID", "STARTED", "NODE", "TRIGGER", "OUTCOME", "CAUSE", "DONOR", "METHOD", "BYTES", "TOTAL", "DOWNTIME", "REMARK"},
	}
	for _, r := range records {
		cause := causeText(r.Cause)
		if r.Provisioning {
			cause = "empty"
		}
		remark := r.Error
		if r.Failover != nil && !r.Failover.Lossless {
			remark = r.Failover.DataLossMessage
		}
		if r.KeptDatadir != "" {
			remark = keptDatadirText(r)
		}

		rows = append(rows, []string{
			r.ID, stampText(r.Started), r.Node, triggerText(r), outcomeText(r), cause, orDash(r.Donor),
			orDash(r.Method), size.Text(r.Bytes), totalDurationText(r), secondsOrDash(r.OutageSeconds), remark,
		})
	}
	printTable(w, rows)
}

func keptDatadirText(r model.Record) string {
	return "the data from before the restore stays in " + r.KeptDatadir + " on " + r.Node + " until you delete it"
}

// printRecord prints one history entry in full: its fields, the duration of each step, and the safety checks.
func printRecord(w io.Writer, record model.Record) {
	printTable(w, slices.Concat(historySummaryRows(record), failoverRows(record.Failover), historyDataRows(record)))

	if len(record.Steps) > 0 {
		rows := [][]string{{"STEP", "TOOK"}}
		for _, step := range record.Steps {
			rows = append(rows, []string{string(step.Name), secondsText(step.Seconds)})
		}
		safeFprintf(w, "\n")
		printTable(w, rows)
	}

	if len(record.Guards) > 0 {
		safeFprintf(w, "\n")
		printGuards(w, record.Guards)
	}
}

// historySummaryRows returns the label and value of each field that all history entries have.
func historySummaryRows(record model.Record) [][]string {
	cause := orDash(record.Cause.Message())
	if record.Cause.Reason != "" {
		mainCondition := record.Cause.State().MainCondition()
		cause += ": " + mainCondition.Message()
	}

	// After a rollback or restore, record.Error holds no error, but a note on where the data is stored. After a
	// backup, it may say which rows that lacks.
	errorLabel := "error"
	isBackupNote := record.Outcome == model.Passed && record.Error != ""
	if isBackupNote || record.IsRollback() && record.Outcome == model.RolledBack || record.IsRestore() && record.Outcome == model.Healed {
		errorLabel = "remark"
	}

	backup := record.Backup
	if record.Test != nil {
		backup = testedText(record.Test.TestedPeriod)
	}

	return [][]string{
		{"id", record.ID},
		{"node", record.Node},
		{"outcome", outcomeText(record)},
		{errorLabel, orDash(record.Error)},
		{"cause", cause},
		{"trigger", triggerText(record)},
		{"by", orDash(record.By)},
		{"donor", orDash(record.Donor)},
		{"method", orDash(record.Method)},
		{"token", fmt.Sprint(record.Token)},
		{"started", stampText(record.Started)},
		{"ended", stampText(record.Ended)},
		{"total", totalDurationText(record)},
		{"downtime", secondsOrDash(record.OutageSeconds)},
		{"bytes", size.Text(record.Bytes)},
		{"backup", orDash(backup)},
	}
}

// testedText describes what a restore test has restored.
func testedText(tested model.TestedPeriod) string {
	text := "backup " + tested.Backup + " of " + stampText(tested.From)
	if tested.FirstBackup != "" {
		text = "backup " + tested.FirstBackup + "; then " + text
	}
	if tested.Transactions > 0 {
		text += fmt.Sprintf(", and %s up to %s", state.TransactionCount(int64(tested.Transactions)), stampText(tested.Until))
	}
	return text
}

// failoverRows returns the table rows with a failover's cause and data loss. It returns nil if failover is nil.
func failoverRows(failover *model.FailoverSummary) [][]string {
	if failover == nil {
		return nil
	}

	rows := [][]string{{"failure", failover.CauseMessage}, {"data", failover.DataLossMessage}}
	if failover.MissingGTIDs != "" {
		rows = append(rows, []string{"missing GTIDs", "at least " + failover.MissingGTIDs})
	}
	if failover.SchemaWarning != "" {
		rows = append(rows, []string{"warning", failover.SchemaWarning})
	}
	if failover.UnmanagedWarning != "" {
		rows = append(rows, []string{"warning", failover.UnmanagedWarning})
	}
	if failover.AckedBy != "" {
		rows = append(rows, []string{"acknowledged by", failover.AckedBy})
	}
	return rows
}

// historyDataRows returns the label and value of each optional field of a history entry that concerns the node's data.
// They cover archived errant transactions, extra and repaired rows, lost runtime settings, kept plugins, and the
// results of the schema check and the checksums.
func historyDataRows(record model.Record) [][]string {
	var rows [][]string
	addRow := func(label, value string) { rows = append(rows, []string{label, value}) }

	if record.KeptDatadir != "" {
		addRow("old data", keptDatadirText(record))
	}
	if archive := record.Archive; archive != nil {
		addRow("archive", fmt.Sprintf("%d errant transactions (%s, %s) and the definitions of %d local-only objects, in %s",
			archive.Transactions, orDash(archive.GTIDs), size.Text(archive.Bytes), archive.Objects, archive.Path))
		if archive.Unacknowledged {
			addRow("", "no client saw these transactions succeed; the archive does not expire")
		}
	}
	if record.ExtraRows != nil {
		addRow("extra rows", record.ExtraRows.String())
	}
	if record.Repaired != nil {
		addRow("repaired", record.Repaired.String())
	}

	for _, path := range record.HiddenDirs {
		addRow("renamed", path+": copied tablespaces that MySQL must not find at startup; resilver never deletes them")
	}
	if len(record.LostSettings) > 0 {
		addRow("lost settings", strings.Join(record.LostSettings, ", ")+": runtime settings that were not in an option file")
	}
	if extensions := record.Extensions; extensions != nil {
		kept := cmp.Or(strings.Join(extensions.Kept, ", "), "nothing")
		addRow("plugins, servers", kept+": kept from the old datadir instead of the donor's")
		if extensions.Replaced != "" {
			addRow("from the donor", extensions.Replaced)
		}
	}

	if record.SchemaCheck != nil {
		addRow("schema check", record.SchemaCheck.String())
	}
	if record.Checksum != nil {
		addRow("compared", record.Checksum.String())
		for _, skipped := range record.Checksum.Skipped {
			addRow("not compared", skipped.Table+": "+skipped.Reason)
		}
	}
	return rows
}

// triggerText returns what started the operation in a history entry, for the TRIGGER column.
func triggerText(r model.Record) string {
	if r.Provisioning { // the operation has turned an empty server into a replica
		return "provision"
	}
	return orDash(r.Trigger)
}

// outcomeText returns the outcome to show for a history entry. It is "waiting" if a finished clone waits to be swapped
// in, and "running" if the operation has no outcome yet.
func outcomeText(r model.Record) string {
	if r.CopyPending {
		return "waiting"
	}
	if r.Failover != nil {
		return failoverOutcome(r.Failover)
	}
	if r.IsRestore() && r.Outcome == model.Healed {
		return "restored"
	}
	return cmp.Or(string(r.Outcome), "running")
}

// failoverOutcome returns the outcome to show for a failover: "promoted" if no data was lost, otherwise "DATA-LOSS" or
// "POSSIBLE-LOSS". Only the text output makes this distinction: in JSON, every finished failover is "healed".
func failoverOutcome(failover *model.FailoverSummary) string {
	switch {
	case failover.Lossless, failover.DataLoss == state.LossNone:
		return "promoted"
	case failover.MissingGTIDs != "", failover.DataLoss == state.LossConfirmed:
		return "DATA-LOSS"
	}
	return "POSSIBLE-LOSS"
}

// causeText formats the cause of a rebuild as "class/reason": the category of the fault, and the specific fault. It
// omits a reason that is empty or equals the class. It omits the class "healthy".
func causeText(cause state.Cause) string {
	switch {
	case cause.Reason == "" || string(cause.Reason) == string(cause.Class):
		return orDash(cause.Class)
	case cause.Class == state.ClassHealthy: // replication was healthy, but the data was not
		return string(cause.Reason)
	}
	return string(cause.Class) + "/" + string(cause.Reason)
}

func totalDurationText(r model.Record) string {
	if r.Started.IsZero() || r.Ended.IsZero() {
		return "-"
	}
	return secondsText(r.Ended.Sub(r.Started.Time).Seconds())
}
