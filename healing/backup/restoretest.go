package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
)

// ErrNothingToTest means that the store has no backup of the cluster.
var ErrNothingToTest = errors.New("backup.store has no backup of this cluster; run `resilver backup --follow` on a replica")

// Test is the store's side of a restore test. It plans the restores, reads everything else back, and writes what it finds
// against a backup or a segment into the store.
type Test struct {
	Repository *Repository
	ID         string
	Evidence   model.BackupEvidence

	passed    []*Recovery
	condemned []string // the keys of the items against which a restore has found something
	rejected  []rejection
}

// rejection is a segment with a transaction that could not be replayed onto one backup.
type rejection struct {
	timeline *Timeline
	segment  int
	cause    error
}

func (t *Test) restorable(ctx context.Context) (Restorable, error) {
	catalog, err := t.Repository.Catalog(ctx, t.Evidence.ClusterID)
	return Judge(catalog, t.Evidence), err
}

// Newest describes the first restore of a test: that of the best backup, to the end of the archive if that continues from
// it. The error is [ErrIdentity] if a key is missing. If damage prevents a plan, the result has a replay without a target.
func (t *Test) Newest(ctx context.Context) (model.BackupSummary, error) {
	backups, err := t.Repository.List(ctx)
	if err != nil {
		return model.BackupSummary{}, err
	}
	backups = slices.DeleteFunc(backups, func(b *Backup) bool { return b.ClusterID != t.Evidence.ClusterID })
	b, found := Judge(Catalog{Backups: backups}, t.Evidence).Best()
	if !found {
		return model.BackupSummary{}, ErrNothingToTest
	}
	return t.plan(ctx, b)
}

// Oldest is like [Test.Newest] for the oldest backup of the last window. found is false if there is none, or if a restore
// from it has passed.
func (t *Test) Oldest(ctx context.Context) (_ model.BackupSummary, found bool, _ error) {
	r, err := t.restorable(ctx)
	if err != nil || len(r.Windows) == 0 {
		return model.BackupSummary{}, false, err
	}
	oldest := r.Windows[len(r.Windows)-1].Oldest()
	if oldest == nil || t.hasRestored(oldest) {
		return model.BackupSummary{}, false, nil
	}
	summary, err := t.plan(ctx, oldest.Judge(t.Evidence))
	return summary, true, err
}

func (t *Test) plan(ctx context.Context, b Judged) (model.BackupSummary, error) {
	summary := b.Summary()
	rec, err := t.Plan(ctx, b)
	if err == nil {
		summary.Replay, err = rec.Summary(ctx, model.RestoreTarget{})
	}
	if errors.Is(err, ErrDamaged) {
		summary.Replay, err = &model.Replay{}, nil
	}
	return summary, err
}

// Plan returns the restore that tests a backup: to the end of the archive if that continues from it, and otherwise without
// a replay. The error is [ErrIdentity] if a key is missing.
func (t *Test) Plan(ctx context.Context, b Judged) (*Recovery, error) {
	timeline, err := t.Repository.NewestTimeline(ctx, b.ClusterID)
	continues := timeline != nil && slices.ContainsFunc(timeline.Backups(), func(other *Backup) bool { return other.dir == b.dir })
	if continues {
		continues, err = timeline.continuesFrom(ctx, b.Backup)
	}
	if err != nil {
		return nil, err
	}

	readable := []error{b.CheckReadable(ctx)}
	if continues { // the recipients may have changed since the backup
		readable = append(readable, timeline.Read(ctx, timeline.Last, func(io.Reader) error { return nil }))
	}
	for _, err := range readable {
		if err != nil && !errors.Is(err, ErrDamaged) {
			return nil, err
		}
	}

	if !continues {
		return withoutReplay(b), nil
	}
	return t.Repository.PlanRecovery(ctx, RecoveryRequest{Backup: b.ID, Evidence: t.Evidence})
}

func (t *Test) hasRestored(b *Backup) bool {
	return slices.ContainsFunc(t.passed, func(rec *Recovery) bool { return rec.Backup.dir == b.dir })
}

func (t *Test) hasReplayed(timeline *Timeline, segment int) bool {
	return slices.ContainsFunc(t.passed, func(rec *Recovery) bool {
		return rec.Timeline != nil && rec.Timeline.dir() == timeline.dir() && rec.firstSegment <= segment && segment <= rec.lastNeeded()
	})
}

// Passed notes that a restore has passed, and withdraws the findings that this refutes.
func (t *Test) Passed(ctx context.Context, rec *Recovery) error {
	t.passed = append(t.passed, rec)
	err := t.Repository.withdrawFindings(ctx, rec.Backup.dir, rec.Backup.findings, func(f finding) bool { return f.Kind != model.FaultDrift })
	if timeline := rec.Timeline; timeline != nil {
		err = errors.Join(err, t.Repository.withdrawFindings(ctx, timeline.dir(), timeline.findings, func(f finding) bool { return t.hasReplayed(timeline, f.Segment) }))
	}
	return err
}

// Failed records that a restore has failed because of its data. rejected is the segment with the transaction that the
// server has rejected, or 0. That counts against the backup, and in [Test.Close] also against the segment.
func (t *Test) Failed(ctx context.Context, rec *Recovery, rejected int, cause error) error {
	item := t.backupItem(ctx, rec.Backup.Backup, nil)
	if damage, inArchive := errors.AsType[archiveDamage](cause); inArchive && rec.Timeline != nil {
		item = t.segmentItem(ctx, rec.Timeline, cmp.Or(damage.segment, rec.lastNeeded()), nil)
	} else if rejected > 0 {
		t.rejected = append(t.rejected, rejection{rec.Timeline, rejected, cause})
	}
	t.condemned = append(t.condemned, item.key)

	// Reading an object back refutes damage, so only what a checksum shows may be recorded as such.
	if errors.Is(cause, ErrDamaged) {
		if _, err := item.check(); errors.Is(err, ErrDamaged) {
			return item.condemn(model.FaultDamaged, "restore test "+t.ID+" found it damaged", "")
		}
	}
	return item.condemn(model.FaultTestFailed, "restore test "+t.ID+" failed", cause.Error())
}

// Close records a finding against each segment that the test has rejected, unless it was replayed onto another backup.
func (t *Test) Close(ctx context.Context) (err error) {
	for _, r := range t.rejected {
		if !t.hasReplayed(r.timeline, r.segment) {
			err = errors.Join(err, r.timeline.condemn(ctx, r.segment, model.FaultTestFailed, "restore test "+t.ID+" failed", r.cause.Error()))
		}
	}
	return err
}

// storedItem is a backup or a segment.
type storedItem struct {
	key, dir string
	damage   []finding
	// check reads it, and verifies its checksums. The items after it, up to the key idleUntil, have nothing to verify.
	check   func() (idleUntil string, _ error)
	condemn func(kind model.FaultKind, summary, detail string) error
}

func (t *Test) backupItem(ctx context.Context, b *Backup, progress func(bytes int64)) storedItem {
	return storedItem{key: b.dir, dir: b.dir, damage: damageAt(b.findings, 0),
		check: func() (string, error) {
			if b.Archive == nil { // a backup from `resilver backup --to`, which is not meant for the store
				return "", nil
			}
			if err := b.repo.checkStored(ctx, b.dir, b.Archive, progress); err != nil {
				return "", fmt.Errorf("%s: %w", b.Location(), err)
			}
			return "", nil
		},
		condemn: func(kind model.FaultKind, summary, detail string) error {
			return b.condemn(ctx, kind, summary, detail)
		},
	}
}

func (t *Test) segmentItem(ctx context.Context, timeline *Timeline, number int, progress func(bytes int64)) storedItem {
	return storedItem{key: timeline.segmentJSON(number), dir: timeline.dir(), damage: damageAt(timeline.findings, number),
		check: func() (string, error) {
			lastIdle, err := timeline.checkSegment(ctx, number, progress)
			return timeline.segmentJSON(lastIdle), err
		},
		condemn: func(kind model.FaultKind, summary, detail string) error {
			return timeline.condemn(ctx, number, kind, summary, detail)
		},
	}
}

// damageAt returns those of the findings that say that a segment is damaged, or for segment 0 a backup.
func damageAt(findings []finding, segment int) []finding {
	return slices.DeleteFunc(slices.Clone(findings), func(f finding) bool { return f.Kind != model.FaultDamaged || f.Segment != segment })
}

// ReadBack verifies the checksums of the cluster's other backups, and of the segments that the restores have not read. That
// needs no key. It begins at the item from, and stops after limit; next is then the item at which the next test begins.
//
// The error is [ErrDamaged] if it has found new damage. It withdraws the findings of damage that is gone.
func (t *Test) ReadBack(ctx context.Context, from string, limit time.Duration, progress func(bytes int64)) (next string, _ error) {
	items, err := t.unreadItems(ctx, progress)
	if err != nil {
		return from, err
	}
	start, _ := slices.BinarySearchFunc(items, from, func(item storedItem, key string) int { return strings.Compare(item.key, key) })

	var damage []error
	var checked, idleUntil string
	deadline := time.Now().Add(limit)
	for i, item := range slices.Concat(items[start:], items[:start]) {
		if i > 0 && time.Now().After(deadline) {
			next = item.key
			break
		}
		if item.key > checked && item.key <= idleUntil && len(item.damage) == 0 {
			continue
		}
		checked = item.key
		switch idleUntil, err = item.check(); {
		case err == nil:
			err = t.Repository.withdrawFindings(ctx, item.dir, item.damage, func(finding) bool { return true })
		case errors.Is(err, fs.ErrNotExist), isUnusable(err) && len(item.damage) > 0: // the next listing shows what is gone
			err = nil
		case errors.Is(err, ErrDamaged):
			damage, err = append(damage, err), item.condemn(model.FaultDamaged, "restore test "+t.ID+" found it damaged", "")
		case errors.Is(err, fs.ErrPermission): // the restores have shown that this node may read others
			damage = append(damage, archiveDamage{error: err})
			err = item.condemn(model.FaultDamaged, "the store refused to deliver it to restore test "+t.ID, "")
		}
		if err != nil {
			next = item.key
			break
		}
	}

	if len(damage) > 1 {
		damage[0] = fmt.Errorf("%w, and %d more (see `resilver backup list`)", damage[0], len(damage)-1)
	}
	return next, cmp.Or(append(damage, err)...)
}

// unreadItems returns what [Test.ReadBack] is to read, sorted by key.
func (t *Test) unreadItems(ctx context.Context, progress func(bytes int64)) (items []storedItem, _ error) {
	r, err := t.restorable(ctx)
	if err != nil {
		return nil, err
	}

	for _, b := range r.Backups {
		if !t.hasRestored(b.Backup) && !b.isCold {
			items = append(items, t.backupItem(ctx, b.Backup, progress))
		}
	}
	for _, w := range r.Windows {
		timeline := w.Timeline
		for number := timeline.first; number <= timeline.Last.Number; number++ {
			if !t.hasReplayed(timeline, number) && !slices.Contains(w.chain.missing, number) {
				items = append(items, t.segmentItem(ctx, timeline, number, progress))
			}
		}
	}

	items = slices.DeleteFunc(items, func(item storedItem) bool { return slices.Contains(t.condemned, item.key) })
	slices.SortFunc(items, func(a, b storedItem) int { return strings.Compare(a.key, b.key) })
	return items, nil
}

// checkSegment verifies the checksums of a segment. If that is empty, it returns the last of the empty ones that follow. The
// error is fs.ErrNotExist if it has expired meanwhile.
func (t *Timeline) checkSegment(ctx context.Context, number int, progress func(bytes int64)) (lastIdle int, _ error) {
	s, err := t.readSegment(ctx, number)
	if err != nil {
		return number, err
	}
	if err = t.repo.checkStored(ctx, t.dir(), s.Archive, progress); errors.Is(err, ErrDamaged) {
		return number, t.damagedError(number, "%s does not match its checksum", s.Archive.Name)
	}
	if err != nil || s.Transactions > 0 {
		return number, err
	}
	return t.idleAround(ctx, s, 1)
}

// checkStored reads an object as it is stored, and so without the age identity. The error is [ErrDamaged] if its checksum is
// wrong. progress may be nil; it gets the size of each read.
func (r *Repository) checkStored(ctx context.Context, dir string, archive *Archive, progress func(bytes int64)) error {
	object, err := r.store.Open(ctx, dir+"/"+archive.Name)
	if err != nil {
		return err
	}
	defer object.Close()

	stored := newHashingReader(object)
	for err == nil {
		var n int64
		if n, err = io.CopyN(io.Discard, stored, copyBytes); progress != nil {
			progress(n)
		}
	}
	switch {
	case !errors.Is(err, io.EOF):
		return err
	case stored.checksum() != archive.SHA256:
		return damaged("%s does not match its checksum", archive.Name)
	}
	return nil
}
