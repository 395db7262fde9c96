package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/census"
	"resilver/healing/gtids"
	"resilver/healing/journal"
	"resilver/healing/retry"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// A copy must have every schema, table, index and routine that the primary has.
// What the primary changes meanwhile says nothing against it, so only that
// counts which two looks at the primary found the same: one before the copy,
// whose transactions the donor had by then, and one after it.

// lookFirst takes the first look, and gives a donor up that falls short before
// anything is copied from it.
func (r *Rebuild) lookFirst(ctx context.Context) error {
	primary := r.ownRole().Primary
	first, err := r.structure(ctx, primary)
	if errors.Is(err, watchdog.ErrOlder) {
		r.log.Warn("the copy is not held against the primary's tables", "primary", primary, "error", err)
		return r.note(func(j *journal.Journal) {
			j.Record.Held = &watchdog.Held{With: primary, Skipped: watchdog.ErrOlder.Error()}
		})
	}
	if err != nil {
		return endf(errCancelled, "the primary's tables: %w", err)
	}
	r.first = &first
	return r.donorShort(ctx, primary, first)
}

// hasAll holds the rehearsed copy against the primary.
func (r *Rebuild) hasAll(ctx context.Context, db *replica.Server) error {
	if r.first == nil {
		return nil // the primary's sidecar cannot say
	}
	primary := r.j.Primary
	copied, err := db.Structure(ctx)
	if err != nil {
		return err
	}
	later := *r.first
	if len(later.Missing(copied)) > 0 { // else it needs no primary, which may be away
		if later, err = r.structure(ctx, primary); err != nil {
			return endf(errCancelled, "the primary's tables: %w", err)
		}
	}
	settled := r.first.Settled(later)
	missing := settled.Missing(copied)
	if len(missing) == 0 {
		return r.note(func(j *journal.Journal) { j.Record.Held = &watchdog.Held{With: primary, Objects: len(settled.Defined)} })
	}
	if err := r.donorShort(ctx, primary, later); err != nil {
		return err
	}
	return endf(errCancelled, "the copy does not have all that the primary has, though its donor does: %s: was it changed at the primary and changed back?", watchdog.Few(missing))
}

// donorShort blames a donor that lacks something of the primary's.
func (r *Rebuild) donorShort(ctx context.Context, primary string, first watchdog.Structure) error {
	donor := r.j.Record.Donor
	if donor == primary {
		return nil
	}
	l := census.Look{
		Sets: r.sets(), Patience: watchdog.Patience + r.o.Policy().Donor.MaxLag,
		Primary: func(ctx context.Context) (watchdog.Structure, error) { return r.structure(ctx, primary) },
		There:   func(ctx context.Context) (watchdog.Structure, error) { return r.structure(ctx, donor) },
		Observe: func(ctx context.Context) (state.Observation, error) {
			state, err := survey.AskState(ctx, r.o.Peers, donor)
			return state.Observation, err
		},
	}
	missing, err := l.Missing(ctx, first)
	switch {
	case errors.Is(err, watchdog.ErrOlder):
		return nil // the copy itself tells
	case err != nil:
		return endf(errCancelled, "the donor's tables: %w", err)
	case len(missing) > 0:
		return &donorError{fmt.Errorf("%s does not have all that the primary has: %s", donor, watchdog.Few(missing)), false}
	}
	return nil
}

// sets counts GTID sets for this rebuild, also while its own server is dead.
func (r *Rebuild) sets() gtids.Sets {
	if r.facts.Down != nil {
		return gtids.By(r.o.Peers, r.ownRole().Primary)
	}
	return r.o.Server
}

// structure asks a node for its structure, again where it was only slow.
func (r *Rebuild) structure(ctx context.Context, node string) (out watchdog.Structure, err error) {
	err = retry.Until(ctx, watchdog.Patience, time.Second, func() (bool, error) {
		out, err = r.o.Peers.Structure(ctx, node)
		out = out.Without(r.o.PrimaryOnly)
		return err == nil || errors.Is(err, watchdog.ErrOlder), err
	})
	return out, err
}
