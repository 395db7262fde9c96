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

// Finish recovers the datadir of an interrupted rebuild right before mysqld starts, without a sidecar.
// It completes an interrupted swap. It restores the old datadir after an unfinished stop step, a wipe
// that has deleted nothing yet, or an interrupted revert. The sidecar does the rest once it runs.
//
// Finish returns nil if there is nothing to recover. If a running sidecar is about to do the recovery,
// Finish returns the error of [statedir.Lock], and mysqld must wait for the sidecar.
func Finish(stateDir string, log *slog.Logger) error {
	j, err := journal.Load(stateDir)
	if err != nil {
		return err
	}
	if needed, err := needsRecovery(j); err != nil || !needed {
		return err
	}

	unlock, err := statedir.Lock(stateDir, 0)
	if err != nil {
		return fmt.Errorf("rebuild %s was interrupted in step %s: %w", j.Record.ID, j.Step, err)
	}
	defer unlock() //nolint:errcheck // the lock is also released when the process exits

	// Check again, now that no other process can change the journal.
	j, err = journal.Load(stateDir)
	if err != nil {
		return err
	}
	if needed, err := needsRecovery(j); err != nil || !needed {
		return err
	}

	f := finisher{stateDir: stateDir, journal: j, log: log.With("rebuild", j.Record.ID)}
	if err := f.finish(); err != nil {
		return fmt.Errorf("finish rebuild %s, interrupted in step %s: %w", j.Record.ID, j.Step, err)
	}
	return nil
}

// needsRecovery reports whether the journal, which may be nil, shows work that [Finish] must do before mysqld starts: a
// swap to complete or revert, a marker file to remove, or a changed device number to save. Whether mysqld may start is
// decided by [journal.Journal.MayStart].
func needsRecovery(j *journal.Journal) (bool, error) {
	if j == nil || j.Live.Path == "" {
		return false, nil
	}

	// Leave j unchanged, so that finisher.finish later detects the changed device number too, and saves it.
	refreshed := *j
	refreshed.ManagedDirs = slices.Clone(j.ManagedDirs)
	deviceChanged := refreshed.RefreshDeviceNumbers()

	action := refreshed.RecoveryAction()
	switch {
	case action == journal.Finalize:
		return false, nil
	case deviceChanged, action == journal.FinishSwap, action == journal.Revert && !j.Reverting:
		return true, nil
	case action == journal.Revert, action == journal.RollForward && j.At(state.StepStart):
		// A datadir without the no-start marker may be in use, and only the sidecar can tell.
		marked, _, err := datadir.ReadNoStartMarker(j.Live.Path)
		return marked, err
	}
	return false, nil
}

// finisher holds the state of one call of Finish, which has locked the state directory.
type finisher struct {
	stateDir string
	journal  *journal.Journal
	log      *slog.Logger
}

// update applies change to the journal and saves it.
func (f *finisher) update(change func(*journal.Journal)) error {
	change(f.journal)
	return f.save()
}

// save writes the rebuild's journal to disk.
func (f *finisher) save() error { return f.journal.Save(f.stateDir, time.Now()) }

// beginStep makes the given step the journal's current, unfinished step, and saves the journal.
func (f *finisher) beginStep(step state.Step) error {
	f.journal.Step = step
	f.journal.Done = false
	return f.save()
}

// finish completes or reverts the interrupted datadir swap, and then allows mysqld to start. The start stays blocked if
// a revert leaves a wiped node without data.
func (f *finisher) finish() error {
	j := f.journal
	interruptedIn := j.Step

	if j.RefreshDeviceNumbers() {
		f.log.Info("the datadir's device number changed", "device", j.Live.Dev)
		if err := f.save(); err != nil {
			return err
		}
	}

	action := j.RecoveryAction()
	switch {
	case action == journal.FinishSwap:
		if err := f.finishSwap(); err != nil {
			return err
		}
	case action == journal.Revert:
		j.Reverting = true
		if err := f.save(); err != nil {
			return err
		}
	case action == journal.RollForward && j.At(state.StepStart):
		// The swap is complete, but the start is still blocked.
	default:
		return nil
	}
	if j.Reverting && j.Wiped {
		return nil // there is no old data to start on
	}

	marked, _, err := datadir.ReadNoStartMarker(j.Live.Path)
	if err != nil {
		return err
	}
	if j.Reverting && (marked || !j.Renames.Completed) {
		if err := f.revertSwap(); err != nil {
			return err
		}
	}

	if err := datadir.UnmarkNoStart(j.Live.Path); err != nil {
		return err
	}
	f.log.Info("recovered the datadir after an interrupted rebuild",
		"stood_in", interruptedIn, "step", j.Step, "back", j.Reverting)
	return service.AllowStart(service.HoldPath(f.stateDir))
}

// finishSwap completes the swap step, with the same locks and journal entries as the sidecar.
func (f *finisher) finishSwap() error {
	j := f.journal
	began := time.Now()

	locks, err := j.Swap().Lock()
	if err != nil {
		return err
	}
	defer locks.Release() //nolint:errcheck // the locks are also released when the process exits

	if !j.At(state.StepSwap) {
		if err := f.beginStep(state.StepSwap); err != nil {
			return err
		}
	}
	if err := f.journaledSwap().Apply(); err != nil {
		return err
	}

	if !j.Done {
		timing := model.StepTime{Name: state.StepSwap, Seconds: time.Since(began).Seconds()}
		j.Done = true
		j.Record.Steps = append(j.Record.Steps, timing)
		if err := f.save(); err != nil {
			return err
		}
	}
	return f.beginStep(state.StepStart)
}

// journaledSwap returns the datadir swap, set up to record its renames in the journal.
func (f *finisher) journaledSwap() *swap.Swap {
	exchange := f.journal.JournaledSwap(f.update, noFailpoint)
	exchange.Log = f.log
	return exchange
}

// revertSwap undoes the datadir swap, and so moves the old data back. If the swap had begun, it locks both datadirs
// meanwhile. No mysqld is running on the new data: either none was started, or the sidecar has stopped it.
func (f *finisher) revertSwap() error {
	exchange := f.journaledSwap()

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

// noFailpoint does nothing. It stands in for the hook with which tests simulate a crash at a named point.
func noFailpoint(string) {}
