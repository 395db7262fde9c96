package rebuild

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/schemadir"
)

// recordSchemaCopies asks the live server which directories with table files are not schemas, such as one made with
// `cp -a shop shop_bak`, and records them so that the swap keeps them in the datadir. A server that cannot answer may be
// the reason for the rebuild, so then only the files and the earlier record decide.
func (r *Rebuild) recordSchemaCopies(ctx context.Context) error {
	live := r.journal.Live
	if r.facts.Down == nil {
		copies, err := r.opts.Server.SchemaCopies(ctx)
		if err == nil {
			r.scannedCopies = copies.Scanned
			if err := swap.RecordCopies(live, copies.Names); err != nil {
				return fmt.Errorf("cannot record that %q are copies of schemas (%w); on %s, move them out of the datadir with `mv`",
					copies.Names, err, r.journal.Record.Node)
			}
			return nil
		}
		r.log.Warn("cannot tell copies of schemas from schemas; any new copy will go with the old datadir", "error", err)
	}

	if r.journal.Flavor != "mysql" {
		return nil
	}
	copies, err := schemadir.FindCopies(live.Path, schemadir.Catalog{Paths: mysql.PathsFrom(live.Path, r.journal.Paths)})
	r.scannedCopies = copies.Scanned
	return err
}

// hideScannedCopies renames the directories whose tablespace files MySQL would find at its next start. It must run
// before the old server is stopped, because that server could not start beside them either.
func (r *Rebuild) hideScannedCopies() error {
	for _, path := range r.scannedCopies {
		mayBeSchemaNow := filepath.Dir(path) == r.journal.Live.Path && !schemadir.IsForeign(path)
		if mayBeSchemaNow {
			continue
		}

		hidden, err := swap.HideDir(path, r.journal.Record.ID)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return fmt.Errorf("%s has copied InnoDB files, which can keep mysqld from starting, and cannot be renamed (%w); on %s, move it out of the datadir with `mv`",
				path, err, r.journal.Record.Node)
		}

		r.log.Warn("renamed a directory with copied InnoDB files, which can keep mysqld from starting; resilver will not delete it",
			"from", path, "to", hidden)
		err = r.updateJournal(func(j *journal.Journal) { j.Record.HiddenDirs = append(slices.Clip(j.Record.HiddenDirs), hidden) })
		if err != nil {
			return err
		}
	}
	return nil
}
