package backup

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// Restorable says what can be restored.
type Restorable struct {
	Backups []Judged // in the order of [Catalog.Backups]
	Windows []Window // in the order of [Catalog.Chains]
}

// Judged is a backup with everything that is known against it.
type Judged struct {
	*Backup
	Faults model.BackupFaults
}

// Window is the period to which a timeline can restore, from a backup with nothing against it.
type Window struct {
	Timeline *Timeline
	// Bases are the good backups after which no segment is missing or known to be bad, oldest first. Without one there
	// is no window.
	Bases       []*Backup
	From, Until state.Stamp
	// Broken names a bad segment that a backup in the store would need.
	Broken error
	// Excluded says what is wrong with the last backup that precedes the window, if that is why it does not count.
	Excluded error

	chain Chain
}

// Judge says what can be restored from a catalog, given the evidence. It does no I/O. The status, the listing, the plan of
// a restore, the restore test and expiry all rest on it. An age identity or keyring that is kept elsewhere is no fault.
func Judge(c Catalog, evidence model.BackupEvidence) (r Restorable) {
	for _, b := range c.Backups {
		r.Backups = append(r.Backups, Judged{b, b.faults(evidence)})
	}

	for _, chain := range c.Chains {
		w := Window{Timeline: chain.timeline, chain: chain}
		for _, b := range chain.bases {
			switch executed, _ := b.executed(); {
			case !executed.Reaches(chain.first.Before):
				w.Broken = chain.hole
			case len(b.faults(evidence)) == 0:
				w.Bases = append(w.Bases, b)
			case len(w.Bases) == 0:
				w.Excluded = fmt.Errorf("backup %s: %s", b.ID, b.faults(evidence))
			}
		}
		if oldest := w.Oldest(); oldest != nil {
			w.From, w.Until = oldest.Taken, chain.until
			if chain.first.From.After(oldest.Taken.Time) { // the segments of an idle period have expired
				w.From = chain.first.From
			}
		}
		r.Windows = append(r.Windows, w)
	}
	return r
}

// Judge returns the backup with what the store and the evidence say against it.
func (b *Backup) Judge(evidence model.BackupEvidence) Judged {
	return Judge(Catalog{Backups: []*Backup{b}}, evidence).Backups[0]
}

// faults returns one fault for each kind that applies to the backup.
func (b *Backup) faults(evidence model.BackupEvidence) (faults model.BackupFaults) {
	findings := slices.Concat(b.findings, b.driftFindings(evidence))
	slices.SortStableFunc(findings, func(x, y finding) int { return cmp.Compare(x.name, y.name) })
	for _, f := range slices.Backward(findings) {
		if !faults.Has(f.Kind) {
			faults = append(faults, f.fault())
		}
	}

	if b.isCold {
		faults = append(faults, model.BackupFault{Kind: model.FaultCold, Text: "it is in cold storage, so " + b.Archive.Name +
			" must be restored with the provider's tools before resilver can read it"})
	}

	own := series.Of(b.ServerVersion)
	canOpen := func(server int) bool { return series.CanOpen(b.Flavor, server, own) }
	if b.ClusterID == evidence.ClusterID && own != 0 && len(evidence.Series) > 0 && !slices.ContainsFunc(evidence.Series, canOpen) {
		faults = append(faults, model.BackupFault{Kind: model.FaultOtherSeries, Text: fmt.Sprintf(
			"it is of %s %s, but the cluster runs %s; only `resilver restore --to DIR --mysqld PATH` with a server of %[2]s can read it",
			series.Engine(b.Flavor), series.Format(own), series.Format(slices.Max(evidence.Series)))})
	}
	return faults
}

// IsGood reports whether nothing is known against the backup. It may be incomplete, which a new one would be too.
func (b Judged) IsGood() bool { return len(b.Faults) == 0 }

// IsUsable reports whether a restore of the backup is expected to finish, though its rows may be wrong.
func (b Judged) IsUsable() bool {
	return !slices.ContainsFunc(b.Faults, func(f model.BackupFault) bool { return f.Kind != model.FaultDrift })
}

// Best returns the backup to restore without a replay: the newest good one, or else the newest usable one, or else the
// newest. ok is false if there is no backup.
func (r Restorable) Best() (best Judged, ok bool) {
	for _, qualifies := range []func(Judged) bool{Judged.IsGood, Judged.IsUsable, func(Judged) bool { return true }} {
		if i := slices.IndexFunc(r.Backups, qualifies); i >= 0 {
			return r.Backups[i], true
		}
	}
	return Judged{}, false
}

// PassedOver says what is wrong with the newest backup, or returns "" if that is good or chosen.
func (r Restorable) PassedOver(chosen Judged) string {
	if u := chosen.newerUnreadable; u.err != nil {
		return fmt.Sprintf("backup %s is newer, but cannot be read: %v", u.dir, u.err)
	}
	if newest := r.Backups[0]; newest.Backup != chosen.Backup && !newest.IsGood() {
		return fmt.Sprintf("backup %s is newer, but %s", newest.ID, newest.Faults)
	}
	return ""
}

// Oldest returns the backup with which the window begins, or nil if there is no window.
func (w Window) Oldest() *Backup {
	if len(w.Bases) == 0 {
		return nil
	}
	return w.Bases[0]
}

// String returns the first and the last whole second of a window that has a backup.
func (w Window) String() string {
	until := w.Until.UTC().Truncate(time.Second)
	from := w.From.UTC().Add(time.Second - 1).Truncate(time.Second)
	if from.After(until) {
		from = until
	}
	return from.Format(time.DateTime) + " UTC to " + until.Format(time.DateTime) + " UTC"
}
