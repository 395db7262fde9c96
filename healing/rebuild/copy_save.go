package rebuild

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"

	"resilver/config/quote"
	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// saveLocalOnlyData creates the staging area and saves the data that only this node has: errant transactions,
// extra rows, and the definitions of schema objects and accounts. If the policy forbids archiving the node's errant
// transactions, a safety check has already refused the rebuild.
//
// This step runs before cloning. Status and history call it "quarantine", although it does not move the old datadir.
// That happens after the swap (finalize.go), even if this step has saved nothing.
func (r *Rebuild) saveLocalOnlyData(ctx context.Context) error {
	if err := r.prepareStaging(ctx); err != nil {
		return err
	}
	if err := r.archiveErrant(ctx); err != nil {
		return err
	}
	if err := r.saveExtraRows(ctx); err != nil {
		return err
	}
	if err := r.saveLocalObjects(ctx); err != nil {
		return outcomef(errCancelled, "safety check local-objects: %w", err)
	}
	return nil
}

// prepareStaging creates the staging directories, in which the clone is stored until the swap. There is one for the
// datadir, and one for each directory outside it that holds server files, such as binary logs or tablespaces. It then
// clears away what an earlier rebuild left in the datadir's staging directory.
func (r *Rebuild) prepareStaging(ctx context.Context) error {
	if err := r.staging.Prepare(); err != nil {
		return err
	}
	if err := r.prepareTablespaceDirs(ctx); err != nil {
		return err
	}
	for _, dir := range r.journal.ManagedDirs {
		if err := dir.Prepare(r.journal.Record.ID); err != nil {
			return err
		}
	}
	return r.clearStaging()
}

// clearStaging deletes a leftover scratch directory, and frees the path where the clone will be written. It quarantines
// an unknown directory at that path instead of removing it: if state_dir was lost during a rebuild, that directory may
// be the old data.
func (r *Rebuild) clearStaging() error {
	scratch, err := r.staging.Find(datadir.NameScratch)
	if err == nil {
		err = r.staging.Discard(scratch)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	leftover, err := r.staging.FindUnjournaled(datadir.NameNew, r.journal.Live)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	r.log.Warn("moving aside a directory that belongs to no known rebuild", "path", leftover.Path)
	_, err = r.staging.Quarantine(datadir.QuarantineRequest{ID: "found-" + r.journal.Record.ID, Old: leftover})
	return err
}

// saveExtraRows saves the rows that comparisons with the primary have found only on this replica, because the old
// datadir is eventually deleted. If the rows cannot be saved, the rebuild normally continues, because they remain in
// the old datadir. A --wipe-first rebuild keeps no old datadir, so it is cancelled instead.
func (r *Rebuild) saveExtraRows(ctx context.Context) error {
	if r.opts.SaveExtraRows == nil || r.journal.Provision || r.facts.PredatesRestore {
		return nil
	}

	cloneBytes := r.facts.RequiredBytes
	if r.journal.Wiping() {
		cloneBytes = 0
	}
	checkSpace := func(rowBytes int64) error { return r.requireFreeSpace(r.staging.Root, cloneBytes+rowBytes) }

	saved, err := r.opts.SaveExtraRows(ctx, r.ID(), r.journal.Primary, r.facts.Down == nil, checkSpace)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		saved = &model.ExtraRows{UnsavedReason: err.Error()}
	}
	if saved == nil {
		return nil
	}
	if saved.UnsavedReason != "" && r.journal.Wiping() {
		return outcomef(errCancelled, "safety check wipe-first: extra rows that the primary lacks cannot be saved and would be lost (on %s, run `resilver scan --status` to list their tables, or `resilver scan --remove-surplus` to delete the rows): %s",
			r.opts.Node, saved.UnsavedReason)
	}

	r.log.Warn("found extra rows that the primary lacks",
		"kept", saved.Rows, "file", saved.File, "unread", saved.UnsavedReason)
	return r.updateJournal(func(j *journal.Journal) { j.Record.ExtraRows = saved })
}

// objectsFile is the file in an archive that defines the objects which exist only on this node.
const objectsFile = "objects.sql"

// saveLocalObjects archives the definitions of the schema objects and accounts that exist only on this node, so that an
// operator can recreate them. The rows of such tables remain in the old datadir, as does anything that resilver's
// account cannot see.
func (r *Rebuild) saveLocalObjects(ctx context.Context) error {
	if len(r.facts.LocalObjects.Objects) == 0 {
		return nil
	}

	objects, err := r.opts.Server.Objects(ctx)
	if err != nil {
		return err
	}

	dir, err := r.staging.EnsureArchive(r.journal.Record.ID)
	if err != nil {
		return err
	}

	err = dir.Create(objectsFile, func(f *os.File) error {
		for _, object := range mysql.InCreationOrder(objects) {
			if !slices.Contains(r.facts.LocalObjects.Objects, object.String()) {
				continue
			}
			if _, err := f.WriteString(r.definition(ctx, object)); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}

	manifest := r.journal.Archived
	manifest.Rebuild = r.journal.Record.ID
	manifest.Node = r.opts.Node
	manifest.Objects = r.facts.LocalObjects.Objects
	if manifest, err = manifest.Save(dir, r.facts.Self); err != nil {
		return err
	}

	r.log.Warn("saved the definitions of objects that exist only on this node; the clone will not contain them",
		"objects", model.AbbreviateList(manifest.Objects), "path", dir.Ref.Path)
	return r.recordArchive(manifest, dir.Ref.Path)
}

// definition returns the SQL that creates the given schema object or account. If the definition cannot be read, it
// returns only an SQL comment. Never log the result: an account's definition includes its password hash.
func (r *Rebuild) definition(ctx context.Context, object mysql.Object) string {
	text, err := r.opts.Server.ObjectDefinition(ctx, object)
	if err != nil {
		return quote.Comment(object.String()+": resilver could not read the definition; the object is in the old datadir") + "\n"
	}
	return quote.Comment(object.String()) + text + "\n"
}

// dataLossGuards are the guards that prevent a swap from losing data. If one is overridden, some data may exist
// only in the old datadir.
var dataLossGuards = []string{"local-objects", "not-systemic", "engines", "same-filters", "not-delayed"}

// uniqueData describes the data that may exist only in the old datadir, or returns "" if there is none. The newest old
// datadir in quarantine may be deleted only if there is none.
func (r *Rebuild) uniqueData() string {
	facts := r.facts
	cause := r.journal.Record.Cause
	switch {
	case r.facts.PredatesRestore || r.journal.Restore != nil:
		return r.uniqueDataBeforeRestore()
	case !r.isOrdinaryRebuild() || !facts.LocalObjects.Checked:
		return "it was not checked for unique data"
	case r.discardsErrant():
		return "errant transactions that an operator chose to discard"
	case r.journal.Record.ExtraRows != nil && r.journal.Record.ExtraRows.UnsavedReason != "":
		return "extra rows that the primary lacked"
	case r.journal.Record.Archive != nil || facts.Errant.UnknownReason() != "" || facts.Errant.Problem != "":
		return "errant transactions"
	case facts.LocalObjects.Err != "" || len(facts.LocalObjects.Objects) > 0:
		return "objects that existed on no other node: " + cmp.Or(facts.LocalObjects.Err, model.AbbreviateList(facts.LocalObjects.Objects))
	case !cause.State().OnlyMissingData():
		return "possibly local rows or objects, because the node's fault was " + string(cause.Reason)
	}

	for _, id := range dataLossGuards {
		if slices.Contains(r.journal.Override, id) {
			return "safety check " + id + " was overridden"
		}
	}
	return ""
}
