package rebuild

import (
	"context"
	"errors"
	"fmt"

	"resilver/healing/archive"
	"resilver/healing/gtids"
	"resilver/healing/journal"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// givesUp says that an operator has accepted another node's data: what only this
// one has is kept with its old datadir, and nowhere else.
func (r *Rebuild) givesUp() bool { return r.j.Record.Cause.State().Has(state.OtherHistory) }

// archives says that what only this node has is archived.
func (r *Rebuild) archives() bool { return r.o.Policy().Archives() || r.j.Archives }

func (r *Rebuild) trailOf(self state.Observation, primary watchdog.PeerState, sets gtids.Sets) archive.Trail {
	return archive.Trail{Datadir: r.j.Live.Path, Paths: r.j.Paths,
		Self: self, Primary: primary.Observation, Then: r.o.WhenFound(primary.Observation), Sets: sets,
		Objects: r.o.Server.Objects, AtPrimary: primary.Contents,
		ObjectsThere: func(ctx context.Context) ([]string, error) { return r.o.Peers.Objects(ctx, primary.Report.Node) }}
}

// archiveErrant archives what preflight found that only this node has. Where that
// does not succeed the rebuild is given up, with nothing touched.
func (r *Rebuild) archiveErrant(ctx context.Context) error {
	if r.j.Provision {
		return nil
	}
	if r.facts.Errant.Text == "" {
		return r.spareFound(ctx, r.facts, r.sets())
	}
	t := r.trailOf(r.facts.Self, *r.facts.Primary, r.sets())
	if r.givesUp() {
		r.log.Warn("transactions that only this node has are given up by an operator's word, and stay in the old datadir", "gtids", r.facts.Errant.Text)
		if r.j.Flavor == "mariadb" {
			return nil
		}
		return r.identityAfter(r.facts.Errant.Text, t)
	}
	if !r.archives() {
		return nil
	}
	if err := r.archive(ctx, t, r.facts.Errant.Text); err != nil {
		return endf(errCancelled, "guard errant: %w", err)
	}
	return nil
}

// replaces says that a copy takes the place of data which are kept: what only they have may be
// archived as late as in stop.
func (r *Rebuild) replaces() bool {
	return !r.j.Record.Rollback() && !r.j.Wiping() && !r.j.Provision && r.j.Rewind == nil
}

// nothingLost asks the guards of a closed server. What came in since it was set aside
// for the first time, and does not come to the primary either, is archived
// now that no more can come.
func (r *Rebuild) nothingLost(ctx context.Context) error {
	facts := fewFacts
	if r.j.Wiping() || r.j.Provision { // whose own guards want all
		facts = allFacts
	}
	err := r.stillSpared()
	if err == nil {
		err = r.ask(ctx, watchdog.Closed, facts)
	}
	no, _ := errors.AsType[*refusedError](err)
	if no == nil || !r.replaces() || len(no.guards) > 1 || no.guards[0].ID != "nothing-lost" || no.guards[0].Verdict != watchdog.Fail {
		return err
	}
	only := no.guards[0].Value
	harmless, err := r.spare(ctx, r.trail, only)
	switch {
	case err != nil:
		return err
	case harmless:
	case !r.archives():
		return no
	default:
		if err := r.archive(ctx, r.trail, only); err != nil {
			return fmt.Errorf("%w; %w", no, err)
		}
	}
	return r.ask(ctx, watchdog.Closed, facts)
}

// archive keeps the transactions of set, which only this node has, beside the
// place where the old datadir will be. In the end it holds exactly these, or it
// is an error.
func (r *Rebuild) archive(ctx context.Context, t archive.Trail, set string) error {
	found, err := r.find(ctx, t, set)
	if err != nil {
		return err
	}
	if d, err := found.Effects(ctx); err != nil || d.Partial {
		return errors.Join(err, archive.AllLogged(d))
	}
	if err := errors.Join(r.room(r.place.Root, found.Bytes()), r.identityAfter(set, t)); err != nil {
		return err
	}
	dir, err := r.place.Archive(r.j.Record.ID)
	if err != nil {
		return err
	}
	m := r.j.Archived
	m.Rebuild, m.Node = r.j.Record.ID, r.o.Node
	m, err = found.Keep(ctx, dir, m)
	if err != nil {
		return err
	}
	r.log.Warn("transactions that exist only here are archived", "gtids", set, "transactions", found.Transactions(), "path", dir.Ref.Path)
	return r.noteArchive(m, dir.Ref.Path)
}

// dropArchive removes what was archived of a datadir that stays in its place.
func (r *Rebuild) dropArchive() error {
	if r.j.Bare { // it is all that is left of one that was wiped
		return nil
	}
	err := errors.Join(r.place.DiscardArchive(r.j.Record.ID), r.place.DiscardOnlyHere(r.j.Record.ID))
	if err != nil || r.j.Record.Archive == nil && r.j.Record.OnlyHere == nil {
		return err
	}
	return r.note(func(j *journal.Journal) { j.Record.Archive, j.Record.OnlyHere = nil, nil })
}
