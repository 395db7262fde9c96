package events

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Merge puts what was noted and what the history of rebuilds tells in order, the
// oldest first, from a time on. That a node is healthy again after a rebuild is left out:
// the history says that it was healed.
func Merge(noted []model.Event, history []model.Record, since time.Time) []model.Event {
	var all []model.Event
	for _, r := range history {
		if r.Failover != nil {
			all = append(all, failoverEvents(r)...)
			continue
		}
		all = append(all, startEvent(r))
		if r.Outcome != "" {
			all = append(all, endEvent(r))
		}
	}
	all = append(all, noted...) // what follows from an end comes after it
	all = slices.DeleteFunc(all, func(e model.Event) bool {
		return e.Text == "" || e.Time.Before(since) || e.Kind == model.EventHealth && e.ID != ""
	})
	slices.SortStableFunc(all, func(a, b model.Event) int { return a.Time.Compare(b.Time.Time) })
	return all
}

func failoverEvents(r model.Record) []model.Event {
	f, by := r.Failover, ""
	if r.By != "" {
		by = ", requested by " + r.By
	}
	return []model.Event{
		{Time: r.Started, Node: f.From, Kind: model.EventPrimary, Text: "the primary failed: " + f.CauseMessage, ID: r.ID},
		{Time: r.Ended, Node: r.Node, Kind: model.EventPrimary, ID: r.ID,
			Text: fmt.Sprintf("is the primary now: failover from %s%s; write downtime %s; %s", f.From, by, state.FormatDuration(r.Ended.Sub(r.Started.Time)), f.DataLossMessage)},
	}
}

// operationName is the record's kind in a word.
func operationName(r model.Record) string {
	if r.IsDrill() || r.IsRollback() {
		return r.Trigger
	}
	if r.Trigger == state.TriggerScan {
		return "row repair"
	}
	return "rebuild"
}

func startEvent(r model.Record) model.Event {
	if cure := state.Remedy(r.Method).Message(); cure != "" {
		return recordEvent(r, r.Started, cure+" because of "+string(r.Cause.Reason))
	}
	if r.Trigger == state.TriggerScan {
		return recordEvent(r, r.Started, fmt.Sprintf("rows differ from the primary's: row repair from %s started (token %d)", r.Donor, r.Token))
	}
	text, by := operationName(r)+" started", r.Trigger
	if r.Provisioning {
		text = "provisioning started"
	} else if r.Cause.Reason != "" && r.ReplacesData() && !r.IsRollback() {
		text += " for " + string(r.Cause.Reason)
	}
	switch {
	case r.CopiesNothing():
		text += fmt.Sprintf(": by %s, without a clone, token %d", r.Method, r.Token)
	case r.Donor != "":
		text += fmt.Sprintf(": from %s by %s, token %d", r.Donor, r.Method, r.Token)
	}
	if r.Trigger != state.TriggerAuto {
		by = "by " + cmp.Or(r.By, "an operator")
	}
	return recordEvent(r, r.Started, text+" ("+by+")")
}

// endEvent has no text where a cure has helped: the node is healthy again then.
func endEvent(r model.Record) model.Event {
	if cure := state.Remedy(r.Method).Message(); cure != "" {
		if r.Outcome == model.Healed {
			return model.Event{}
		}
		return recordEvent(r, r.Ended, joinNonEmpty("recovery action did not help", cure, abbreviateError(r.Error)))
	}
	in := state.FormatDuration(r.Ended.Sub(r.Started.Time))
	away := ""
	if r.OutageSeconds != nil {
		away = ", downtime " + state.FormatDuration(time.Duration(*r.OutageSeconds*float64(time.Second)))
	}
	var text string
	switch {
	case r.Result() == model.Healed && r.Trigger == state.TriggerScan:
		text = "rows repaired in " + in
		if r.Repaired != nil {
			text += ": " + r.Repaired.String()
		}
	case r.Outcome == model.Healed && r.Provisioning:
		text = "is a replica now, after " + in
	case r.Outcome == model.Healed:
		text = "healed in " + in + away
		if r.Method == model.MethodRepair {
			text += ": rows were repaired in place"
		}
		if r.Method == model.MethodFlashback {
			text += ": errant transactions were archived and rolled back in place"
		}
		if a := r.Archive; a != nil && a.Unacknowledged {
			text += fmt.Sprintf("; %s keeps %s that no client saw succeed", a.Path, state.TransactionCount(int64(a.Transactions)))
		}
	case r.CopyPending:
		text = abbreviateError(r.Error)
	case r.Outcome == model.Passed && r.Backup != "":
		text = "backup made in " + in + ", kept in " + r.Backup
	case r.Outcome == model.Passed:
		text = r.Trigger + " passed in " + in
	case r.IsRollback() && r.Outcome == model.RolledBack:
		text = "restored its old datadir in " + in + away
	default:
		e := recordEvent(r, r.Ended, fmt.Sprintf("%s %s after %s%s: %s", operationName(r), r.Outcome, in, away, abbreviateError(cmp.Or(r.Error, "no reason was given"))))
		e.Hint = r.NextAction()
		return e
	}
	return recordEvent(r, r.Ended, text)
}

func recordEvent(r model.Record, at state.Stamp, text string) model.Event {
	return model.Event{Time: at, Node: r.Node, Kind: model.EventRebuild, Text: text, ID: r.ID}
}

// abbreviateError is what an event has of an error.
func abbreviateError(text string) string { return state.Abbreviate(text, 280) }
