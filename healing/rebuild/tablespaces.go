package rebuild

import (
	"context"

	"resilver/healing/journal"
	"resilver/healing/place"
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
	if err := place.MakeDirs(r.place, r.j.Scattered); err != nil {
		return err
	}
	all, err := place.Scatter(r.place, r.j.Outside, own, r.j.Scattered)
	if err != nil {
		return err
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
	err = r.insist(ctx, watchdog.Patience, func() error {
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
	all, err := place.Claim(r.j.Outside, own, r.j.Scattered)
	if err != nil {
		return endf(errCancelled, "%w", err)
	}
	return r.note(func(j *journal.Journal) { j.Outside = all })
}

// covers are what private servers find in the place of the directories of
// tablespaces; a method that does not put them there itself wants none.
func (r *Rebuild) covers() (out []private.Cover) {
	if r.j.Flavor != "mysql" || len(r.j.Scattered) == 0 {
		return nil
	}
	for _, p := range r.j.Outside {
		if p.Scattered {
			out = append(out, private.Cover{Over: p.Dir.Path, From: p.Waiting("")})
		}
	}
	return out
}

// placeScattered takes what the copy has at paths of its own for those of the
// journal: found are what the rehearsed server named, and links those of a flat
// copy.
func (r *Rebuild) placeScattered(found []string, links []place.Link) error {
	for _, p := range r.j.Outside {
		if p.Scattered && r.j.Flavor == "mysql" {
			if err := p.Adopt(found); err != nil {
				return err
			}
		}
	}
	for _, l := range links {
		if err := l.Follow(r.j.Outside, r.o.MinFree); err != nil {
			return err
		}
		found = append(found, l.Target)
	}
	return r.note(func(j *journal.Journal) { j.Scattered = found })
}
