package rebuild

import (
	"context"
	"fmt"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/survey"
)

// own gives the copy the live datadir's owner, mode and label, and the files
// that make it this server: its uuid, certificates and persisted settings.
func (r *Rebuild) own(ctx context.Context) error {
	brought, err := r.belongings(ctx)
	if err != nil {
		return err
	}
	sum, _ := datadir.SumPreserved(r.j.Live, brought) // first: what changes in between counts as changed; Own says what cannot be read
	if err := datadir.Own(ctx, r.j.Staged, r.place.Live, brought); err != nil {
		return err
	}
	if err := r.note(func(j *journal.Journal) { j.Brought, j.BroughtSum = brought, sum }); err != nil {
		return err
	}
	if r.o.NewUUID {
		return r.renew()
	}
	return r.writeUUID()
}

// belongings are what the copy gets of the live datadir.
func (r *Rebuild) belongings(ctx context.Context) ([]string, error) {
	return survey.PreservedFiles(ctx, r.o.Machine, r.program(), r.place.Live.Path, r.j.Paths, r.o.Preserve)
}

// owned says that the new datadir belongs to whom the old one belonged to.
func (r *Rebuild) owned() error {
	now, err := datadir.Inspect(r.j.Live.Path)
	if err != nil {
		return err
	}
	was := r.j.Was
	if now.UID != was.UID || now.GID != was.GID || now.Mode != was.Mode {
		return fmt.Errorf("the datadir belongs to %d:%d with mode %o, it was %d:%d with %o", now.UID, now.GID, now.Mode, was.UID, was.GID, was.Mode)
	}
	return nil
}
