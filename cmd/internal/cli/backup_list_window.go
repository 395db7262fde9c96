package cli

import (
	"cmp"
	"context"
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

// timelineWindows has the restorable window of each timeline, oldest first.
type timelineWindows []backup.Window

// readCatalog returns the catalog of backup.store, which is empty if that is not set.
func readCatalog(ctx context.Context, cfg config.Backup) (backup.Catalog, error) {
	if cfg.Store == "" {
		return backup.Catalog{}, nil
	}
	repo, err := backup.Open(cfg)
	if err != nil {
		return backup.Catalog{}, err
	}
	return repo.Catalog(ctx, "")
}

// of returns the part of a window that a restore from this backup can reach, or nil if there is none.
func (windows timelineWindows) of(b *backup.Backup) *listedWindow {
	isThis := func(other *backup.Backup) bool { return other.Location() == b.Location() }
	for _, w := range slices.Backward(windows) {
		if !b.Taken.Before(w.From.Time) && slices.ContainsFunc(w.Bases, isThis) {
			return &listedWindow{w.Timeline.Number, b.Taken, w.Until}
		}
	}
	return nil
}

func (windows timelineWindows) print(out io.Writer, clusters clusterNames) {
	if len(windows) == 0 {
		return
	}
	rows := [][]string{{"TIMELINE", "CLUSTER", "RESTORABLE WINDOW", "OLDEST BACKUP"}}
	var holes []error
	for _, w := range slices.Backward(windows) {
		hole := cmp.Or(w.Broken, w.Timeline.Damage)
		if hole != nil {
			holes = append(holes, hole)
		}

		period, oldest := "none: no backup of this timeline", "-"
		switch {
		case w.Oldest() != nil:
			period, oldest = w.String()+" ("+takenAgoText(w.Until)+" ago)", w.Oldest().ID
		case hole != nil, w.Excluded != nil:
			period = "none: see below"
		case w.Timeline.HasBackup():
			period = "none yet: the archive has not caught up with a backup"
		}
		rows = append(rows, []string{strconv.Itoa(w.Timeline.Number), clusters.label(w.Timeline.Cluster, w.Timeline.ClusterID), period, oldest})
	}
	safeFprintf(out, "\n")
	printTable(out, rows)

	for _, hole := range holes {
		safeFprintf(out, "WARNING: %v. Choose a target before that segment, or within a window above.\n", hole)
	}
}
