package cli

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strconv"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog/state"
)

// listedWindow is the JSON of a restorable window.
type listedWindow struct {
	Timeline int         `json:"timeline"`
	From     state.Stamp `json:"from"`
	Until    state.Stamp `json:"until"`
}

// timelineWindow is a timeline with its restorable window.
type timelineWindow struct {
	timeline *backup.Timeline
	backup.Window
}

type timelineWindows []timelineWindow

// listWindows returns the windows of the timelines in backup.store, newest first. Damage is part of the result.
func listWindows(ctx context.Context, cfg config.Backup) (windows timelineWindows, _ error) {
	if cfg.Store == "" {
		return nil, nil
	}
	repo, err := backup.Open(cfg)
	if err != nil {
		return nil, err
	}
	timelines, err := repo.Timelines(ctx)
	for _, t := range slices.Backward(timelines) {
		window, err := t.Window(ctx)
		if err != nil && !errors.Is(err, backup.ErrDamaged) {
			return windows, err
		}
		window.Broken = cmp.Or(err, window.Broken, t.Damage)
		windows = append(windows, timelineWindow{t, window})
	}
	return windows, err
}

// of returns the part of a window that a restore from this backup can reach, or nil if there is none.
func (windows timelineWindows) of(b *backup.Backup) *listedWindow {
	isThis := func(other *backup.Backup) bool { return other.Location() == b.Location() }
	for _, w := range windows {
		if w.Oldest != nil && !b.Taken.Before(w.From.Time) && slices.ContainsFunc(w.timeline.Backups(), isThis) {
			return &listedWindow{w.timeline.Number, b.Taken, w.Until}
		}
	}
	return nil
}

func (windows timelineWindows) print(out io.Writer) {
	if len(windows) == 0 {
		return
	}
	rows := [][]string{{"TIMELINE", "CLUSTER", "RESTORABLE WINDOW", "OLDEST BACKUP"}}
	for _, w := range windows {
		period, oldest := "none: no backup of this timeline", "-"
		switch {
		case w.Oldest != nil:
			period, oldest = w.String()+" ("+takenAgoText(w.Until)+" ago)", w.Oldest.ID
		case w.Broken != nil:
			period = "none: see below"
		case w.timeline.HasBackup():
			period = "none yet: the archive has not caught up with a backup"
		}
		rows = append(rows, []string{strconv.Itoa(w.timeline.Number), w.timeline.Cluster, period, oldest})
	}
	safeFprintf(out, "\n")
	printTable(out, rows)

	for _, w := range windows {
		if w.Broken != nil {
			safeFprintf(out, "WARNING: %v. No restore can pass that segment.\n", w.Broken)
		}
	}
}
