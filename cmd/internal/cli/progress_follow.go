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

const (
	// followPollInterval is how often --follow polls the sidecar.
	followPollInterval = 500 * time.Millisecond
	// plainProgressInterval is the time between the progress lines of one step, if the output is not a terminal.
	plainProgressInterval = 5 * time.Second
	// followGiveUpAfter is how long the sidecar may be unreachable, or know nothing of the rebuild.
	followGiveUpAfter = 2 * time.Minute
)

// statusClient is the part of admin.Client that a progressWatcher needs.
type statusClient interface {
	Status(ctx context.Context) (admin.Status, error)
	RebuildHistory(ctx context.Context) ([]model.Record, error)
}

// progressWatcher prints the progress of one rebuild until it finishes. On a terminal, it updates the line of the
// current step in place. Otherwise it prints a line for each step, and another every plainProgressInterval.
type progressWatcher struct {
	client  statusClient
	out     io.Writer
	width   int    // the terminal's width, or 0 if out is not a terminal
	id      string // the rebuild's id, which changes if the clone is interrupted and starts again
	firstID string // the id that the operator was given
	token   uint64 // the rebuild lease's token; a pending clone recorded with an older token is out of date

	step           state.Step
	stepStartedAt  time.Time
	printedAt      time.Time
	lastLine       string // remembered so that the same line is not printed twice
	lineUnfinished bool   // the terminal's last line has no newline yet
}

// followRebuild prints the progress of a started rebuild to out, and returns its history entry when it finishes.
func followRebuild(ctx context.Context, client *admin.Client, out io.Writer, started admin.RebuildResponse) (model.Record, error) {
	watcher := progressWatcher{
		client:  client,
		out:     out,
		width:   terminalWidth(out),
		id:      started.ID,
		firstID: started.ID,
		token:   started.Token,
	}
	return watcher.run(ctx)
}

// run polls the sidecar and prints the progress until the rebuild finishes, and returns the rebuild's history entry. It
// tolerates a restart of the sidecar. It returns an error if ctx is cancelled, or if it finds no trace of the rebuild
// for followGiveUpAfter.
func (w *progressWatcher) run(ctx context.Context) (model.Record, error) {
	lastSeenAt := time.Now()
	for {
		record, seen, err := w.poll(ctx)
		now := time.Now()

		switch {
		case ctx.Err() != nil:
			w.endLine()
			return record, fmt.Errorf("stopped showing progress; rebuild %s continues, see `resilver status --watch`", w.id)
		case resumesAutomatically(record):
			w.endStep(now)
			w.printIfChanged(record.Error)
			w.step = ""
			lastSeenAt = now
		case record.Outcome != "":
			w.printOutcome(record)
			return record, nil
		case seen:
			lastSeenAt = now
		case now.Sub(lastSeenAt) > followGiveUpAfter:
			w.endLine()
			if err == nil {
				err = fmt.Errorf("rebuild %s is neither in progress nor in the history; run `resilver history` on another node", w.id)
			}
			return record, err
		}

		_ = retry.Wait(ctx, followPollInterval)
	}
}

// printIfChanged prints a line, unless it equals the previous one.
func (w *progressWatcher) printIfChanged(line string) {
	if quote.Changed(&w.lastLine, line) {
		safeFprintf(w.out, "%s\n", line)
	}
}

// resumesAutomatically reports whether the rebuild in a history entry will continue without an operator's help. That is
// so if its finished clone waits to replace the datadir (record.CopyPending), and no failed safety check needs an
// operator.
func resumesAutomatically(record model.Record) bool {
	needsOperator := func(g model.Guard) bool { return !policy.WorthWaiting(g) }
	return record.CopyPending && !slices.ContainsFunc(model.Failing(record.Guards), needsOperator)
}

// poll queries the sidecar once about the rebuild w.id. If the rebuild is running, poll prints its progress. Otherwise
// poll returns the rebuild's history entry, if there is one. seen is false if the rebuild is not in the history and
// nothing suggests that it is running.
func (w *progressWatcher) poll(ctx context.Context) (record model.Record, seen bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	status, err := w.client.Status(ctx)
	if err != nil {
		return model.Record{}, false, withResumeNote(err)
	}
	if w.trackNextAttempt(status) {
		return model.Record{}, true, nil
	}
	for _, node := range status.Nodes {
		if node.Rebuild != nil && node.Rebuild.ID == w.id {
			w.printProgress(*node.Rebuild)
			return model.Record{}, true, nil
		}
	}

	holdsLease := status.Lease != nil && status.Lease.ID == w.id
	leaseUnknown := !status.LeaseUnknownSince.IsZero() // an isolated node does not know whether a rebuild has finished
	mayBeRunning := holdsLease || leaseUnknown

	history, err := w.client.RebuildHistory(ctx)
	if err != nil {
		return model.Record{}, mayBeRunning, withResumeNote(err)
	}
	for _, entry := range history {
		// A rebuild can pause with a finished clone (CopyPending), and gets a higher lease token when it resumes.
		// The entry from before that pause is not the final one.
		isOutdated := entry.CopyPending && entry.Token < w.token
		if entry.ID == w.id && !isOutdated {
			return entry, true, nil
		}
	}
	return model.Record{}, mayBeRunning, nil
}

// trackNextAttempt checks whether the watched rebuild's clone was interrupted and is being retried. Each attempt has a
// new rebuild id, so trackNextAttempt sets w.id to the latest one, and prints a line about the retry. It returns true
// only while the next attempt is still waiting to start.
func (w *progressWatcher) trackNextAttempt(status admin.Status) (waiting bool) {
	attempt := status.Retry
	if attempt == nil || attempt.FirstID != w.firstID {
		return false
	}

	text := interruptedCloneText(status.Node, *attempt)
	if attempt.WaitingFor == "" {
		if attempt.LatestID == w.id {
			return false
		}
		text = "the clone started again as " + attempt.LatestID
	}

	w.endStep(time.Now())
	w.id = attempt.LatestID
	w.step = ""
	w.printIfChanged(text)
	return attempt.WaitingFor != ""
}

// interruptedCloneText returns a message that a rebuild's clone was interrupted and will start again. The message says
// what the next attempt waits for.
func interruptedCloneText(node string, r model.Retry) string {
	return fmt.Sprintf("the clone of %s was interrupted and will start again (to prevent that, run `resilver cancel` on %s): %s",
		r.LatestID, node, r.WaitingFor)
}

// withResumeNote appends "the rebuild resumes when the sidecar is started again" to err if err means that the sidecar
// is unreachable. It returns any other error unchanged.
func withResumeNote(err error) error {
	if toAdminError(err).Code == codeUnreachable {
		return fmt.Errorf("%w; the rebuild resumes when the sidecar is started again", err)
	}
	return err
}

// printProgress prints the progress of a rebuild's current step. On a terminal, it redraws the step's line. Otherwise
// it prints a new line when the step changes, and then at most once per plainProgressInterval.
func (w *progressWatcher) printProgress(progress state.Progress) {
	now := time.Now()
	if progress.Step != w.step {
		w.endStep(now)
		w.step = progress.Step
		w.stepStartedAt = now
		w.printedAt = time.Time{}
	}

	switch {
	case w.width > 0:
		line := progressText(progress)
		if len(line) >= w.width {
			line = line[:w.width-1]
		}
		redrawLine(w.out, line)
		w.lineUnfinished = true
	case now.Sub(w.printedAt) >= plainProgressInterval:
		w.printIfChanged(progressText(progress))
		w.printedAt = now
	}
}

// endStep overwrites the progress line of the rebuild's current step with that step's duration. It does nothing unless
// the output is a terminal.
func (w *progressWatcher) endStep(now time.Time) {
	if w.width > 0 && w.step != "" {
		redrawLine(w.out, fmt.Sprintf("%-10s %s", w.step, secondsText(now.Sub(w.stepStartedAt).Seconds())))
		safeFprintf(w.out, "\n")
		w.lineUnfinished = false
	}
}

// endLine moves the cursor below an unfinished progress line.
func (w *progressWatcher) endLine() {
	if w.lineUnfinished {
		safeFprintf(w.out, "\n")
		w.lineUnfinished = false
	}
}

// printOutcome prints the last line for a finished operation: its outcome, what was cloned, and how long it took. The
// line ends with the server's downtime, the location of a backup, or a note that a test rebuild has not changed the
// server.
func (w *progressWatcher) printOutcome(record model.Record) {
	w.endStep(time.Now())

	effect := "downtime " + secondsOrDash(record.OutageSeconds)
	switch {
	case record.Backup != "":
		effect = "saved in " + record.Backup
		if record.Outcome == model.Passed && record.Error != "" {
			effect += "; " + record.Error
		}
	case !record.Kind().ChangesServer():
		effect = "the live server was not changed"
	}
	if record.Test != nil {
		safeFprintf(w.out, "%s in %s: %s\n", outcomeText(record), totalDurationText(record), testedText(record.Test.TestedPeriod))
		return
	}
	if record.IsRestore() {
		safeFprintf(w.out, "%s: %s in %s\n", outcomeText(record), size.Text(record.Bytes), totalDurationText(record))
		return
	}
	if record.IsRollback() {
		safeFprintf(w.out, "%s in %s, %s: %s\n", record.Outcome, totalDurationText(record), effect, record.Error)
		return
	}

	transferred := size.Text(record.Bytes) + " from " + orDash(record.Donor)
	if record.ClonesNothing() {
		transferred = "without a clone"
	}
	safeFprintf(w.out, "%s: %s in %s, %s\n", outcomeText(record), transferred, totalDurationText(record), effect)
}
