package backup

import (
	"context"
	"slices"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Catalog is all that [Judge] needs to know about a store. It comes from the listing, the manifests, the findings and a
// few descriptions of segments.
type Catalog struct {
	Backups []*Backup // newest first
	Chains  []Chain   // oldest first
	// Unreadable says which backups and timelines are left out because they cannot be read.
	Unreadable []error
}

// Chain says which backups a timeline continues from, and where its last unbroken run of segments begins.
type Chain struct {
	timeline *Timeline
	bases    []*Backup // oldest first
	first    Segment   // the oldest after which none is missing or known to be bad
	hole     error     // what is wrong with the segment before first; nil if that has only expired
	until    state.Stamp
	missing  []int // the segments that lack an object, in ascending order
}

// Catalog reads the catalog of one cluster, or of all if clusterID is empty.
func (r *Repository) Catalog(ctx context.Context, clusterID string) (c Catalog, _ error) {
	listed, err := r.readStore(ctx, clusterID)
	if err != nil {
		return c, err
	}

	c.Backups = slices.DeleteFunc(listed.backups, func(b *Backup) bool { return clusterID != "" && b.ClusterID != clusterID })
	for _, u := range slices.Concat(listed.unreadableBackups, listed.unreadable) {
		c.Unreadable = append(c.Unreadable, u.err)
	}
	for _, t := range listed.timelines {
		chain, err := t.chain(ctx)
		if err != nil {
			return c, err
		}
		c.Chains = append(c.Chains, chain)
	}
	return c, nil
}

// Window returns what [Judge] says about this timeline.
func (t *Timeline) Window(ctx context.Context, evidence model.BackupEvidence) (Window, error) {
	chain, err := t.chain(ctx)
	if err != nil {
		return Window{}, err
	}
	return Judge(Catalog{Chains: []Chain{chain}}, evidence).Windows[0], nil
}

func (t *Timeline) chain(ctx context.Context) (c Chain, err error) {
	c = Chain{timeline: t, until: t.end()}
	if c.missing, err = t.missingSegments(ctx); err != nil {
		return c, err
	}
	if c.first, c.hole, err = t.firstGapless(ctx, c.missing); err == nil {
		c.bases, err = t.bases(ctx)
	}
	return c, err
}

// bases returns the backups from which the timeline continues, oldest first.
func (t *Timeline) bases(ctx context.Context) (bases []*Backup, _ error) {
	for _, b := range t.Backups() {
		if continues, err := t.continuesFrom(ctx, b); err != nil {
			return nil, err
		} else if continues {
			bases = append(bases, b)
		}
	}
	return bases, nil
}

// firstGapless returns the oldest segment after which none is missing or known to be bad, and what is wrong with the one
// before it. hole is nil if that has only expired.
func (t *Timeline) firstGapless(ctx context.Context, missing []int) (first Segment, hole, err error) {
	number := t.first
	if len(missing) > 0 {
		number = missing[len(missing)-1] + 1
		hole = t.missingError(number - 1)
	}
	for _, f := range t.findings {
		if f.Segment >= number {
			number, hole = f.Segment+1, t.findingError(f)
		}
	}

	for ; number <= t.Last.Number; number++ {
		if first, err = t.Segment(ctx, number); !isUnusable(err) {
			return first, hole, err
		}
		hole = err
	}
	return Segment{Before: t.Last.After, From: t.Last.Until}, hole, nil
}

// continuesFrom reports whether one of [Timeline.Backups] is a point in the timeline. On MariaDB its GTIDs may only seem
// so. Damage is left for the restore to report.
func (t *Timeline) continuesFrom(ctx context.Context, b *Backup) (continues bool, err error) {
	type continuesKey struct{ timeline, backup string }
	key, isCertain := continuesKey{t.dir(), b.dir}, true
	if continues, found := recall[bool](t.repo.memory, key); found {
		return continues, nil
	}
	defer func() {
		if err == nil && isCertain { // later segments cannot change it
			t.repo.memory.note(key, continues)
		}
	}()

	executed, _ := b.executed()
	holdsAt := func(isAtOrAfter, holds func(Segment) bool) (bool, error) {
		s, err := t.firstSegmentWith(ctx, isAtOrAfter)
		if isUnusable(err) {
			isCertain = false
			return true, nil
		}
		return err == nil && holds(s), err
	}

	// A failover may have discarded the backup's last transactions, and given their sequence numbers to others.
	for _, last := range executed.Position().MariaDB() {
		set := gtidset.FromMariaDB([]gtidset.MariaDBGTID{last})
		ok, err := holdsAt(func(s Segment) bool { return s.After.Reaches(set) }, func(s Segment) bool { return set.Subset(s.After) })
		if !ok {
			return false, err
		}
	}

	// A backup has the rows of a deleted domain, but does not list it. Its transactions would be applied twice.
	listsDomainsOf := func(set gtidset.Set) bool { return set.InDomainsOf(executed).Equal(set) }
	if listsDomainsOf(t.Last.After) {
		return true, nil
	}
	return holdsAt(func(s Segment) bool { return !s.Until.Before(b.Taken.Time) }, func(s Segment) bool { return listsDomainsOf(s.Before) })
}
