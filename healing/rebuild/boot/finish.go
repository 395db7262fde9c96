package boot

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// Finish makes the datadir fit to be started on, right before mysqld starts
// and without a sidecar: after a reboot in the middle of a swap it completes
// the exchange; after one in an unfinished stop, in a wipe that has removed
// nothing yet, or on the way back, it goes back. The sidecar goes on from there once it
// runs. Nothing left to do is no error; something left that a running sidecar
// is about to do is ErrStateInUse, and mysqld must wait for it.
func Finish(stateDir string, log *slog.Logger) error {
	j, err := journal.Load(stateDir)
	if err != nil {
		return err
	}
	if left, err := needsRecovery(j); err != nil || !left {
		return err
	}
	unlock, err := statedir.Lock(stateDir, 0)
	if err != nil {
		return fmt.Errorf("rebuild %s was interrupted in step %s: %w", j.Record.ID, j.Step, err)
	}
	defer unlock() //nolint:errcheck // it ends with the process
	// Once more, now that no other process changes it.
	if j, err = journal.Load(stateDir); err != nil {
		return err
	}
	if left, err := needsRecovery(j); err != nil || !left {
		return err
	}
	b := finisher{stateDir: stateDir, journal: j, log: log.With("rebuild", j.Record.ID)}
	if err := b.finish(); err != nil {
		return fmt.Errorf("finish rebuild %s, interrupted in step %s: %w", j.Record.ID, j.Step, err)
	}
	return nil
}

// needsRecovery says that something of this journal can be done now, and must be before mysqld
// starts. Whether it may start is journal.MayStart.
func needsRecovery(j *journal.Journal) (bool, error) {
	if j == nil || j.Live.Path == "" {
		return false, nil
	}
	renumbered := *j
	renumbered.ExternalDirs = slices.Clone(j.ExternalDirs)
	moved := renumbered.RefreshDeviceNumbers()
	switch next := renumbered.RecoveryAction(); {
	case next == journal.Finalize:
		return false, nil
	case moved, next == journal.FinishSwap, next == journal.Revert && !j.Reverting:
		return true, nil
	case next == journal.Revert, next == journal.RollForward && j.At(state.StepStart):
		// A server without the marker may be in use, and only the sidecar can tell.
		marked, _, err := datadir.MarkedNoStart(j.Live.Path)
		return marked, err
	}
	return false, nil
}

// finisher is one run of Finish.
type finisher struct {
	stateDir string
	journal  *journal.Journal
	log      *slog.Logger
}

func (b *finisher) update(change func(*journal.Journal)) error {
	change(b.journal)
	return b.journal.Save(b.stateDir, time.Now())
}

func (b *finisher) finish() error {
	was := b.journal.Step
	if b.journal.RefreshDeviceNumbers() {
		b.log.Info("the datadir's device number changed", "device", b.journal.Live.Dev)
		if err := b.update(func(*journal.Journal) {}); err != nil {
			return err
		}
	}
	var err error
	switch next := b.journal.RecoveryAction(); {
	case next == journal.FinishSwap:
		err = b.finishSwap()
	case next == journal.Revert:
		err = b.update(func(j *journal.Journal) { j.Reverting = true })
	case next != journal.RollForward || !b.journal.At(state.StepStart):
		return nil
	}
	if err != nil || b.journal.Reverting && b.journal.Wiped { // the way back leads to no data
		return err
	}
	marked, _, err := datadir.MarkedNoStart(b.journal.Live.Path)
	if err == nil && b.journal.Reverting && (marked || !b.journal.Renames.Completed) {
		err = b.revertSwap()
	}
	if err == nil {
		err = datadir.UnmarkNoStart(b.journal.Live.Path)
	}
	if err != nil {
		return err
	}
	b.log.Info("recovered the datadir after an interrupted rebuild", "stood_in", was, "step", b.journal.Step, "back", b.journal.Reverting)
	return service.AllowStart(service.HoldPath(b.stateDir))
}

// finishSwap does the rest of the step of that name, under the same locks, and
// writes the same journal.
func (b *finisher) finishSwap() error {
	began := time.Now()
	locks, err := b.journal.Swap().Lock()
	if err != nil {
		return err
	}
	defer locks.Release() //nolint:errcheck // they end with the process
	if !b.journal.At(state.StepSwap) {
		if err := b.update(func(j *journal.Journal) { j.Step, j.Done = state.StepSwap, false }); err != nil {
			return err
		}
	}
	if err := b.journal.JournaledSwap(b.update, func(string) {}).Apply(); err != nil {
		return err
	}
	if !b.journal.Done {
		took := model.StepTime{Name: state.StepSwap, Seconds: time.Since(began).Seconds()}
		if err := b.update(func(j *journal.Journal) { j.Done, j.Record.Steps = true, append(j.Record.Steps, took) }); err != nil {
			return err
		}
	}
	return b.update(func(j *journal.Journal) { j.Step, j.Done = state.StepStart, false })
}

// revertSwap puts the old data into their place again. No server was started on the new ones, or
// the sidecar has ended it.
func (b *finisher) revertSwap() error {
	exchange := b.journal.JournaledSwap(b.update, func(string) {})
	var locks swap.Locks
	begun, err := exchange.Begun()
	if begun {
		locks, err = exchange.Lock()
	}
	if err != nil {
		return err
	}
	return errors.Join(exchange.Revert(), locks.Release())
}
