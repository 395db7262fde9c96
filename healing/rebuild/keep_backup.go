package rebuild

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/watchdog"
)

// personal are the files at the top of a datadir that make it this node's: no
// backup holds them, so that a server restored from it is a new one, nor what
// the copy was given besides, such as keys.
var personal = []string{"auto.cnf", "mysqld-auto.cnf*", "*.pem"}

func (r *Rebuild) leave() []string {
	out := slices.Concat(personal, r.o.Preserve, r.j.Brought)
	out = slices.DeleteFunc(out, func(name string) bool { return strings.HasSuffix(name, "/") })
	slices.Sort(out)
	return slices.Compact(out)
}

// keepable refuses a backup that would not be whole, because a tablespace of
// the copy is at a path of its own and not in the copy's directory, and one
// that has no place to be left. It is asked before anything is made, of what is
// known of the donor's, and before the copy is kept, of the copy's.
func (r *Rebuild) keepable() error {
	if has := r.j.Scattered; len(has) > 0 {
		return endf(errCancelled, "a backup would lack %s, which has a path of its own at the donor: use the engine's backup tool", watchdog.Few(has))
	}
	if err := r.place.Apart(r.j.Into); err != nil {
		return endf(errCancelled, "the directory for backups: %w", err)
	}
	return nil
}

// keep leaves the rehearsed copy where backups go, under a name that appears
// only when all of it is there and on disk.
func (r *Rebuild) keep(ctx context.Context) error {
	if err := r.keepable(); err != nil {
		return err
	}
	path, err := r.place.Keep(ctx, datadir.Keeping{
		Into: r.j.Into, ID: r.j.Record.ID, Copy: r.j.Staged, Leave: r.leave(), MinFree: r.o.MinFree, Manifest: r.manifest,
		At: r.o.Failpoint,
	})
	if err != nil {
		return err
	}
	r.log.Info("backup kept", "path", path)
	return r.note(func(j *journal.Journal) { j.Record.Backup = path })
}

// dropUnkept removes what a backup that did not come to its end has left where
// backups go. Nothing but room there depends on it, and a directory that
// refuses now, as that of a file server that is gone, may do so for ever: it is
// not insisted on, and the log says what is left.
func (r *Rebuild) dropUnkept() {
	if r.j.Into.Path == "" {
		return
	}
	err := datadir.DropUnkept(r.j.Into, r.j.Record.ID)
	if err == nil {
		return
	}
	what := "what is left of a backup is not removed"
	if errors.Is(err, datadir.ErrOther) || errors.Is(err, os.ErrNotExist) {
		what = "the directory for backups is another one now"
	}
	r.log.Warn(what, "path", datadir.Unkept(r.j.Into, r.j.Record.ID), "error", err)
}
