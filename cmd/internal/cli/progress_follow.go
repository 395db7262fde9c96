package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/config/size"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// The pace of following, and how long silence and ignorance are borne.
const (
	followPollInterval    = 500 * time.Millisecond
	plainProgressInterval = 5 * time.Second // of lines within a step, where there is no terminal
	followGiveUpAfter     = 2 * time.Minute
)

// statusClient is the part of admin.Client that following needs.
type statusClient interface {
	Status(ctx context.Context) (admin.Status, error)
	History(ctx context.Context) ([]model.Record, error)
}

// progressWatcher shows one rebuild until it ends: on a terminal in place, else one
// line for each step and every few seconds.
type progressWatcher struct {
	client  statusClient
	out     io.Writer
	width   int    // of the terminal, 0: none
	id      string // changes if the clone is interrupted and starts again
	firstID string // the id that the operator was given
	token   uint64 // of its lease: what history says under an earlier one is past

	step           state.Step
	stepStartedAt  time.Time
	printedAt      time.Time
	lastLine       string // the last line, where there is no terminal
	lineUnfinished bool   // an unfinished line is on the terminal
}

// followRebuild shows a rebuild on out, and returns its record.
func followRebuild(ctx context.Context, daemon *admin.Client, out io.Writer, begun admin.RebuildResponse) (model.Record, error) {
	f := progressWatcher{client: daemon, out: out, width: terminalWidth(out), id: begun.ID, firstID: begun.ID, token: begun.Token}
	return f.run(ctx)
}

// run returns the record of the rebuild that ended. It bears a daemon that is
// restarted in between.
func (f *progressWatcher) run(ctx context.Context) (model.Record, error) {
	known := time.Now() // when something was last known of the rebuild
	for {
		record, seen, err := f.poll(ctx)
		now := time.Now()
		switch {
		case ctx.Err() != nil:
			f.endLine()
			return record, fmt.Errorf("stopped showing progress; rebuild %s continues, see `resilver status --watch`", f.id)
		case resumesAutomatically(record):
			if f.endStep(now); quote.Changed(&f.lastLine, record.Error) {
				safeFprintf(f.out, "%s\n", record.Error)
			}
			f.step, known = "", now
		case record.Outcome != "":
			f.printOutcome(record)
			return record, nil
		case seen:
			known = now
		case now.Sub(known) > followGiveUpAfter:
			f.endLine()
			if err == nil {
				err = fmt.Errorf("rebuild %s is neither in progress nor in the history; run `resilver history` on another node", f.id)
			}
			return record, err
		}
		_ = retry.Wait(ctx, followPollInterval)
	}
}

// resumesAutomatically says that its copy waits for nothing that somebody has to mend.
func resumesAutomatically(r model.Record) bool {
	return r.CopyPending && !slices.ContainsFunc(model.Failing(r.Guards), func(g model.Guard) bool { return !policy.WorthWaiting(g) })
}

// poll asks once: the record where it has ended, or whether it is under way.
func (f *progressWatcher) poll(ctx context.Context) (record model.Record, seen bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	status, err := f.client.Status(ctx)
	if err != nil {
		return record, false, withResumeNote(err)
	}
	if f.followRetry(status) {
		return record, true, nil
	}
	i := slices.IndexFunc(status.Nodes, func(n admin.NodeStatus) bool { return n.Rebuild != nil && n.Rebuild.ID == f.id })
	if i >= 0 {
		f.printProgress(*status.Nodes[i].Rebuild)
	}
	// A node that is cut off does not know whether a rebuild has ended.
	seen = i >= 0 || status.Lease != nil && status.Lease.ID == f.id || !status.LeaseUnknownSince.IsZero()
	if i >= 0 && seen {
		return record, seen, nil
	}
	records, err := f.client.History(ctx)
	if err != nil {
		return record, seen, withResumeNote(err)
	}
	if i := slices.IndexFunc(records, func(r model.Record) bool { return r.ID == f.id && (r.Token >= f.token || !r.CopyPending) }); i >= 0 {
		return records[i], true, nil
	}
	return record, seen, nil
}

// followRetry moves on to the next attempt if the clone was interrupted. It reports whether that has yet to start.
func (f *progressWatcher) followRetry(status admin.Status) (waiting bool) {
	again := status.Retry
	if again == nil || again.FirstID != f.firstID {
		return false
	}

	text := retryText(status.Node, *again)
	if again.WaitingFor == "" {
		if again.LatestID == f.id {
			return false
		}
		text = "the clone started again as " + again.LatestID
	}

	f.endStep(time.Now())
	f.id, f.step = again.LatestID, ""
	if quote.Changed(&f.lastLine, text) {
		safeFprintf(f.out, "%s\n", text)
	}
	return again.WaitingFor != ""
}

// retryText describes an interrupted clone that waits to start again.
func retryText(node string, r model.Retry) string {
	return fmt.Sprintf("the clone of %s was interrupted and will start again (to prevent that, run `resilver cancel` on %s): %s",
		r.LatestID, node, r.WaitingFor)
}

// withResumeNote is the error as it is reported in the end, with what still goes on.
func withResumeNote(err error) error {
	if toAdminError(err).Code == codeUnreachable {
		return fmt.Errorf("%w; the rebuild resumes when the sidecar is started again", err)
	}
	return err
}

func (f *progressWatcher) printProgress(p state.Progress) {
	now := time.Now()
	if p.Step != f.step {
		f.endStep(now)
		f.step, f.stepStartedAt, f.printedAt = p.Step, now, time.Time{}
	}
	switch {
	case f.width > 0:
		line := progressText(p)
		if len(line) >= f.width {
			line = line[:f.width-1]
		}
		redrawLine(f.out, line)
		f.lineUnfinished = true
	case now.Sub(f.printedAt) >= plainProgressInterval:
		if text := progressText(p); quote.Changed(&f.lastLine, text) {
			safeFprintf(f.out, "%s\n", text)
		}
		f.printedAt = now
	}
}

// endStep turns the line of a step on the terminal into how long it took.
func (f *progressWatcher) endStep(now time.Time) {
	if f.width > 0 && f.step != "" {
		redrawLine(f.out, fmt.Sprintf("%-10s %s", f.step, secondsText(now.Sub(f.stepStartedAt).Seconds())))
		safeFprintf(f.out, "\n")
		f.lineUnfinished = false
	}
}

func (f *progressWatcher) endLine() {
	if f.lineUnfinished {
		safeFprintf(f.out, "\n")
		f.lineUnfinished = false
	}
}

func (f *progressWatcher) printOutcome(r model.Record) {
	f.endStep(time.Now())
	end := "downtime " + secondsOrDash(r.OutageSeconds)
	switch {
	case r.Backup != "":
		end = "saved in " + r.Backup
	case r.IsDrill():
		end = "the live server was not changed"
	}
	if r.IsRollback() {
		safeFprintf(f.out, "%s in %s, %s: %s\n", r.Outcome, totalDurationText(r), end, r.Error)
		return
	}
	what := size.Text(r.Bytes) + " from " + orDash(r.Donor)
	if r.CopiesNothing() {
		what = "without a clone"
	}
	safeFprintf(f.out, "%s: %s in %s, %s\n", outcomeText(r), what, totalDurationText(r), end)
}
