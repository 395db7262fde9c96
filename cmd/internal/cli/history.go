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
		Use: "history [ID]", GroupID: "look", Args: cobra.MaximumNArgs(1),
		Short: "List rebuilds and failovers, newest first, or show one in full",
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				return fetchAndPrint(a, c, "history", func(rs []model.Record) { printHistory(a.Stdout, rs) })
			}
			return a.withClient(c, requestTimeout, func(daemon *admin.Client, ctx context.Context) error {
				return a.showHistoryEntry(ctx, daemon, args[0])
			})
		},
	}
}

// showHistoryEntry shows the only rebuild whose id begins with id.
func (a *app) showHistoryEntry(ctx context.Context, daemon *admin.Client, id string) error {
	raw, err := daemon.Get(ctx, "history")
	if err != nil {
		return err
	}
	found, err := decodeResponse[[]withRawJSON[model.Record]](raw)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(found, func(r withRawJSON[model.Record]) bool { return r.value.ID == id }); i >= 0 {
		found = found[i : i+1]
	}
	found = slices.DeleteFunc(found, func(r withRawJSON[model.Record]) bool { return !strings.HasPrefix(r.value.ID, id) })
	switch {
	case len(found) == 0:
		return &usageError{fmt.Errorf("the history has no entry %s: `resilver history` lists them", id)}
	case len(found) > 1:
		return &usageError{fmt.Errorf("%d entries begin with %s: give more of the id", len(found), id)}
	case a.wantsJSON():
		return a.printJSON([]json.RawMessage{found[0].raw})
	}
	printRecord(a.Stdout, found[0].value)
	return nil
}

func printHistory(w io.Writer, records []model.Record) {
	if len(records) == 0 {
		safeFprintf(w, "no rebuilds or failovers yet\n")
		return
	}
	rows := [][]string{{"ID", "STARTED", "NODE", "TRIGGER", "OUTCOME", "CAUSE", "DONOR", "METHOD", "BYTES", "TOTAL", "DOWNTIME", "REMARK"}}
	for _, r := range records {
		cause := causeText(r.Cause)
		if r.Provisioning {
			cause = "empty"
		}
		rows = append(rows, []string{r.ID, stampText(r.Started), r.Node, triggerText(r), outcomeText(r), cause, orDash(r.Donor),
			orDash(r.Method), size.Text(r.Bytes), totalDurationText(r), secondsOrDash(r.OutageSeconds), r.Error})
		if f := r.Failover; f != nil && !f.Lossless {
			rows[len(rows)-1][len(rows[0])-1] = f.DataLossMessage
		}
	}
	printTable(w, rows)
}

func printRecord(w io.Writer, r model.Record) {
	cause := orDash(r.Cause.Message())
	if chief := r.Cause.State().MainCondition(); r.Cause.Reason != "" {
		cause += ": " + chief.Message()
	}
	remark := "error"
	if r.IsRollback() && r.Outcome == model.RolledBack { // as was asked for: the field says where the data are
		remark = "remark"
	}
	rows := [][]string{
		{"id", r.ID}, {"node", r.Node}, {"outcome", outcomeText(r)}, {remark, orDash(r.Error)},
		{"cause", cause}, {"trigger", triggerText(r)}, {"by", orDash(r.By)}, {"donor", orDash(r.Donor)},
		{"method", orDash(r.Method)}, {"token", fmt.Sprint(r.Token)}, {"started", stampText(r.Started)}, {"ended", stampText(r.Ended)},
		{"total", totalDurationText(r)}, {"downtime", secondsOrDash(r.OutageSeconds)}, {"bytes", size.Text(r.Bytes)}, {"backup", orDash(r.Backup)},
	}
	if f := r.Failover; f != nil {
		rows = append(rows, []string{"failure", f.CauseMessage}, []string{"data", f.DataLossMessage})
		if f.MissingGTIDs != "" {
			rows = append(rows, []string{"missing GTIDs", "at least " + f.MissingGTIDs})
		}
		if f.UnmanagedWarning != "" {
			rows = append(rows, []string{"warning", f.UnmanagedWarning})
		}
		if f.AckedBy != "" {
			rows = append(rows, []string{"acknowledged by", f.AckedBy})
		}
	}
	if a := r.Archive; a != nil {
		rows = append(rows, []string{"archive", fmt.Sprintf("%d errant transactions (%s, %s) and the definitions of %d local-only objects, in %s", a.Transactions, orDash(a.GTIDs), size.Text(a.Bytes), a.Objects, a.Path)})
		if a.Unacknowledged {
			rows = append(rows, []string{"", "no client saw these transactions succeed; the archive does not expire"})
		}
	}
	if o := r.ExtraRows; o != nil {
		rows = append(rows, []string{"extra rows", o.String()})
	}
	if p := r.Repaired; p != nil {
		rows = append(rows, []string{"repaired", p.String()})
	}
	if len(r.LostSettings) > 0 {
		rows = append(rows, []string{"lost settings", strings.Join(r.LostSettings, ", ") + ": runtime settings that were not in an option file"})
	}
	if o := r.Extensions; o != nil {
		rows = append(rows, []string{"plugins, servers", cmp.Or(strings.Join(o.Kept, ", "), "nothing") + ": kept from the old datadir instead of the donor's"})
		if o.Replaced != "" {
			rows = append(rows, []string{"from the donor", o.Replaced})
		}
	}
	if h := r.SchemaCheck; h != nil {
		rows = append(rows, []string{"schema check", h.String()})
	}
	if c := r.Checksum; c != nil {
		rows = append(rows, []string{"compared", c.String()})
		for _, o := range c.Skipped {
			rows = append(rows, []string{"not compared", o.Table + ": " + o.Reason})
		}
	}
	printTable(w, rows)
	if len(r.Steps) > 0 {
		rows = [][]string{{"STEP", "TOOK"}}
		for _, s := range r.Steps {
			rows = append(rows, []string{string(s.Name), secondsText(s.Seconds)})
		}
		safeFprintf(w, "\n")
		printTable(w, rows)
	}
	if len(r.Guards) > 0 {
		safeFprintf(w, "\n")
		printGuards(w, r.Guards)
	}
}

func triggerText(r model.Record) string {
	if r.Provisioning { // by an operator or a container's first start
		return "provision"
	}
	return orDash(r.Trigger)
}

func outcomeText(r model.Record) string {
	if r.CopyPending {
		return "waiting"
	}
	if r.Failover != nil {
		return failoverOutcome(r.Failover)
	}
	return cmp.Or(string(r.Outcome), "running")
}

// failoverOutcome replaces "healed", which JSON keeps for every finished failover.
func failoverOutcome(f *model.FailoverSummary) string {
	switch {
	case f.Lossless, f.DataLoss == state.LossNone:
		return "promoted"
	case f.MissingGTIDs != "", f.DataLoss == state.LossConfirmed:
		return "DATA-LOSS"
	}
	return "POSSIBLE-LOSS"
}

func causeText(c state.Cause) string {
	switch {
	case c.Reason == "" || string(c.Reason) == string(c.Class):
		return orDash(c.Class)
	case c.Class == state.ClassHealthy: // replication was, not the data
		return string(c.Reason)
	}
	return string(c.Class) + "/" + string(c.Reason)
}

func totalDurationText(r model.Record) string {
	if r.Started.IsZero() || r.Ended.IsZero() {
		return "-"
	}
	return secondsText(r.Ended.Sub(r.Started.Time).Seconds())
}
