package rebuild

import (
	"context"
	"errors"
	"fmt"

	"resilver/healing/datadir"
	"resilver/healing/journal"
)

// prepare applies the log of a physical backup. A clone has done that itself.
func (r *Rebuild) prepare(ctx context.Context) error {
	m, err := methodNamed(r.o.Methods, r.j.Record.Method)
	if err != nil {
		return err
	}
	if err := m.Prepare(ctx, r.job()); err != nil {
		return fmt.Errorf("%w: by %s: %w", errUnprepared, m.Name(), err)
	}
	return nil
}

// otherMethod says that a copy which could not be prepared is followed by one
// of the next method that fits; what there is of it is thrown away.
func (r *Rebuild) otherMethod(ctx context.Context) bool {
	if r.only != "" {
		return false
	}
	for _, m := range methodsFrom(r.o.Methods, r.j.Record.Method)[1:] {
		if fits, _ := m.Fit(ctx, r.fitness); !fits {
			continue
		}
		if err := errors.Join(r.place.Discard(r.j.Staged), r.j.Swap().Abandon()); err != nil {
			r.log.Error("copy not thrown away", "error", err)
			return false
		}
		err := r.note(func(j *journal.Journal) { j.Staged, j.Record.Method = datadir.Ref{}, m.Name() })
		return err == nil
	}
	return false
}
