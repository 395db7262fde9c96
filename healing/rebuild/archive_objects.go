package rebuild

import (
	"context"
	"os"
	"slices"

	"resilver/config/quote"
	"resilver/healing/archive"
	"resilver/healing/gtids"
	"resilver/healing/journal"
	"resilver/watchdog"
	"resilver/watchdog/replica"
)

// objectsName is the file of an archive with the definitions of what was made
// on this node alone.
const objectsName = "objects.sql"

// define keeps how that was made, for who misses it: the rows stay in the old
// datadir. What this account is not shown stands there too.
func (r *Rebuild) define(ctx context.Context) error {
	if len(r.facts.Local.Objects) == 0 {
		return nil
	}
	objects, err := r.o.Server.Objects(ctx)
	if err != nil {
		return err
	}
	dir, err := r.place.Archive(r.j.Record.ID)
	if err != nil {
		return err
	}
	err = dir.Create(objectsName, func(f *os.File) error {
		for _, o := range replica.ToMake(objects) {
			if !slices.Contains(r.facts.Local.Objects, o.String()) {
				continue
			}
			if _, err := f.WriteString(r.definition(ctx, o)); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	m := r.j.Archived
	m.Rebuild, m.Node, m.Objects = r.j.Record.ID, r.o.Node, r.facts.Local.Objects
	if m, err = m.Save(dir, r.facts.Self); err != nil {
		return err
	}
	r.log.Warn("objects that exist only here are not in the copy, and their definitions are kept", "objects", watchdog.Few(m.Objects), "path", dir.Ref.Path)
	return r.noteArchive(m, dir.Ref.Path)
}

// definition is text for a file, never for a log: an account's has the hash of
// its password.
func (r *Rebuild) definition(ctx context.Context, o replica.Object) string {
	text, err := r.o.Server.Definition(ctx, o)
	if err != nil {
		return quote.Comment(o.String()+": not shown to resilver; it is in the old datadir") + "\n"
	}
	return quote.Comment(o.String()) + text + "\n"
}

// noteArchive names the archive in the label, and in what history will have.
func (r *Rebuild) noteArchive(m archive.Manifest, path string) error {
	return r.note(func(j *journal.Journal) {
		j.Archived = m
		j.Record.Archive = &watchdog.Archive{Path: path, GTIDs: gtids.Short(m.GTIDs), Transactions: m.Transactions, Bytes: m.Bytes, Objects: len(m.Objects)}
	})
}
