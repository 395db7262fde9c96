package rebuild

import (
	"context"
	"fmt"
	"slices"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/private"
	"resilver/watchdog"
)

// scatteredAt are the donor's.
func scatteredAt(facts watchdog.Facts, donor string) []string {
	for _, d := range facts.Donors {
		if d.Node == donor && d.State != nil {
			return d.State.Contents.Scattered
		}
	}
	return nil
}

// scatter finds the directories of this node's tablespaces, and makes those
// that only the copy's need.
func (r *Rebuild) scatter(ctx context.Context) error {
	own, err := r.ownScattered(ctx)
	if err != nil || len(own)+len(r.j.Scattered) == 0 {
		return err
	}
	if err := datadir.MakeScattered(r.place, r.j.Scattered); err != nil {
		return err
	}
	dirs, err := datadir.FindScattered(r.place, own, r.j.Scattered)
	if err != nil {
		return err
	}
	all := slices.Clone(r.j.Outside)
	for _, o := range dirs {
		if i := slices.IndexFunc(all, func(known datadir.Outside) bool { return known.Dir.Same(o.Dir) }); i < 0 {
			all = append(all, o)
		} else {
			all[i].Scattered, all[i].Files = true, o.Files
		}
	}
	r.fitness.Scattered = len(r.j.Scattered) > 0
	return r.note(func(j *journal.Journal) { j.Outside = all })
}

// ownScattered are the live server's tablespaces, or those that a dead one had.
func (r *Rebuild) ownScattered(ctx context.Context) (own []string, err error) {
	if obs := r.o.Server.Observe(ctx); !obs.Reachable {
		last, err := r.o.Last()
		if err != nil {
			return nil, err
		}
		return last.KnownScattered()
	}
	err = r.insist(ctx, guardPatience, func() error {
		own, err = r.o.Server.Scattered(ctx)
		return err
	})
	return own, err
}

// claim notes once more what is this node's and what must be free for the
// copy's: tablespaces come and go.
func (r *Rebuild) claim(ctx context.Context) error {
	own, err := r.ownScattered(ctx)
	if err != nil {
		return err
	}
	all := slices.Clone(r.j.Outside)
	if err := datadir.Claim(all, own, r.j.Scattered); err != nil {
		return endf(errCancelled, "%w", err)
	}
	return r.note(func(j *journal.Journal) { j.Outside = all })
}

// covers are what private servers find in the place of the directories of
// tablespaces; a method that does not put them there itself wants none.
func (r *Rebuild) covers() (out []private.Cover) {
	if r.fitness.Flavor != "mysql" || !r.fitness.Scattered {
		return nil
	}
	for i := range r.j.Outside {
		if o := &r.j.Outside[i]; o.Scattered {
			out = append(out, private.Cover{Over: o.Dir.Path, From: o.Cover()})
		}
	}
	return out
}

// placeScattered takes what the copy has at paths of its own for those of the
// journal: found are what the rehearsed server named, and links those of a flat
// copy.
func (r *Rebuild) placeScattered(found []string, links []datadir.Link) error {
	all, bare := slices.Clone(r.j.Outside), len(links)
	for i := range all {
		o := &all[i]
		if !o.Scattered {
			continue
		}
		files, err := o.FilesIn(found)
		if err == nil && r.fitness.Flavor == "mysql" {
			err = o.Adopt(files)
		}
		if err != nil {
			return err
		}
		for _, l := range links {
			in, err := o.FilesIn([]string{l.Target})
			if err == nil && len(in) > 0 {
				bare--
				err = o.PlaceFiles(l.Schema, in, r.o.MinFree)
			}
			if err != nil {
				return err
			}
		}
	}
	if bare > 0 {
		return fmt.Errorf("the copy has %d tablespaces at paths of their own that were not there when the rebuild began", bare)
	}
	for _, l := range links {
		if err := l.Show(); err != nil {
			return err
		}
		found = append(found, l.Target)
	}
	return r.note(func(j *journal.Journal) { j.Outside, j.Scattered = all, found })
}
