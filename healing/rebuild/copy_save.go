package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"resilver/config/quote"
	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rows/archive"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// prepareStagingAndSave makes the staging area, and saves what only this node has,
// where the policy is to; else the errant guard has refused.
//
// Users know this step as "quarantine", so that name stays. But it runs before the
// copy: the old datadir goes into quarantine after the swap (finalize.go), whole in any case.
func (r *Rebuild) prepareStagingAndSave(ctx context.Context) error {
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

// saveExtraRows keeps the rows that only this replica has, as far as comparisons know of them: the
// old datadir does not stay for ever. Rows that cannot be read stay there, and hold up no heal
// but one that wipes first.
func (r *Rebuild) saveExtraRows(ctx context.Context) error {
	if r.opts.SaveExtraRows == nil || r.journal.Provision {
		return nil
	}
	need := r.facts.RequiredBytes // which the copy takes besides
	if r.journal.Wiping() {
		need = 0
	}
	kept, err := r.opts.SaveExtraRows(ctx, r.ID(), r.journal.Primary, r.facts.Down == nil, func(bytes int64) error { return r.requireFreeSpace(r.staging.Root, need+bytes) })
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		kept = &model.ExtraRows{UnsavedReason: err.Error()}
	}
	if kept == nil {
		return nil
	}
	if kept.UnsavedReason != "" && r.journal.Wiping() {
		return outcomef(errCancelled, "safety check wipe-first: extra rows that the primary lacks cannot be saved and would be lost (on %s, run `resilver scan --status` to list their tables, or `resilver scan --remove-surplus` to delete the rows): %s", r.opts.Node, kept.UnsavedReason)
	}
	r.log.Warn("found extra rows that the primary lacks", "kept", kept.Rows, "file", kept.File, "unread", kept.UnsavedReason)
	return r.updateJournal(func(j *journal.Journal) { j.Record.ExtraRows = kept })
}

// prepareStagingForBackup refuses what could not be kept in the end.
func (r *Rebuild) prepareStagingForBackup(ctx context.Context) error {
	if err := r.checkBackupPossible(); err != nil {
		return err
	}
	return r.prepareStaging(ctx)
}

// prepareStaging makes the staging area, here and elsewhere.
func (r *Rebuild) prepareStaging(ctx context.Context) error {
	if err := r.staging.Prepare(); err != nil {
		return err
	}
	if err := r.prepareTablespaceDirs(ctx); err != nil {
		return err
	}
	for _, part := range r.journal.ExternalDirs {
		if err := part.Prepare(r.journal.Record.ID); err != nil {
			return err
		}
	}
	return r.clearStaging()
}

// clearStaging makes room where the copy goes. A directory there that no
// journal knows is never removed: where a state directory was lost in the
// middle of a rebuild it is the old data. It is set aside like that.
func (r *Rebuild) clearStaging() error {
	scratch, err := r.staging.Find(datadir.NameScratch)
	if err == nil {
		err = r.staging.Discard(scratch)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	left, err := r.staging.Adopt(datadir.NameNew, r.journal.Live)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	r.log.Warn("moving aside a directory that belongs to no known rebuild", "path", left.Path)
	_, err = r.staging.Quarantine(datadir.QuarantineRequest{ID: "found-" + r.journal.Record.ID, Old: left})
	return err
}

// discardsErrant says that an operator has accepted another node's data: what only this
// one has is kept with its old datadir, and nowhere else.
func (r *Rebuild) discardsErrant() bool {
	return r.journal.Record.Cause.State().Has(state.DiscardedHistory)
}

// archivesErrant says that what only this node has is archived.
func (r *Rebuild) archivesErrant() bool {
	return r.opts.Policy().ArchivesErrant() || r.journal.ArchiveErrant
}

func (r *Rebuild) newErrantFinder(self state.Observation, primary model.PeerState, sets gtids.Arithmetic) archive.Finder {
	return archive.Finder{Datadir: r.journal.Live.Path, Paths: r.journal.Paths,
		Self: self, Primary: primary.Observation, PrimaryAtDetection: r.opts.PrimaryAtDetection(primary.Observation), Sets: sets,
		Objects: r.opts.Server.Objects, PrimaryContents: primary.Contents,
		PrimaryObjects: func(ctx context.Context) ([]string, error) { return r.opts.Peers.Objects(ctx, primary.Report.Node) }}
}

// archiveErrant archives what preflight found that only this node has. Where that
// does not succeed the rebuild is given up, with nothing touched.
func (r *Rebuild) archiveErrant(ctx context.Context) error {
	if r.journal.Provision {
		return nil
	}
	if r.facts.Errant.Problem == "" {
		return r.skipKnownDataless(ctx, r.facts, r.gtidArithmetic())
	}
	t := r.newErrantFinder(r.facts.Self, *r.facts.Primary, r.gtidArithmetic())
	if r.discardsErrant() {
		r.log.Warn("discarding errant transactions on operator request; they remain in the old datadir", "gtids", r.facts.Errant.Problem)
		if r.journal.Flavor == "mariadb" {
			return nil
		}
		return r.preventGTIDReuse(r.facts.Errant.Problem, t)
	}
	if !r.archivesErrant() {
		return nil
	}
	if err := r.archiveTransactions(ctx, t, r.facts.Errant.Problem); err != nil {
		return outcomef(errCancelled, "safety check errant: %w", err)
	}
	return nil
}

// replacesWithCopy says that a copy takes the place of data which are kept: what only they have may be
// archived as late as in stop.
func (r *Rebuild) replacesWithCopy() bool {
	return !r.journal.Record.IsRollback() && !r.journal.Wiping() && !r.journal.Provision && r.journal.Flashback == nil
}

// requireNothingLost asks the guards of a closed server. What came in since it was set aside
// for the first time, and does not come to the primary either, is archived
// now that no more can come.
func (r *Rebuild) requireNothingLost(ctx context.Context) error {
	facts := quickFacts
	if r.journal.Wiping() || r.journal.Provision { // whose own guards want all
		facts = allFacts
	}
	err := r.revalidateDataless()
	if err == nil {
		err = r.requireGuards(ctx, policy.AfterOffline, facts)
	}
	no, _ := errors.AsType[*refusedError](err)
	if no == nil || !r.replacesWithCopy() || len(no.guards) > 1 || no.guards[0].ID != "nothing-lost" || no.guards[0].Verdict != model.Fail {
		return err
	}
	only := no.guards[0].Value
	harmless, err := r.skipIfDataless(ctx, r.errantFinder, only)
	switch {
	case err != nil:
		return err
	case harmless:
	case !r.archivesErrant():
		return no
	default:
		if err := r.archiveTransactions(ctx, r.errantFinder, only); err != nil {
			return fmt.Errorf("%w; %w", no, err)
		}
	}
	return r.requireGuards(ctx, policy.AfterOffline, facts)
}

// archiveTransactions keeps the transactions of set, which only this node has, beside the
// place where the old datadir will be. In the end it holds exactly these, or it
// is an error.
func (r *Rebuild) archiveTransactions(ctx context.Context, t archive.Finder, set string) error {
	found, err := r.findErrant(ctx, t, set)
	if err != nil {
		return err
	}
	if d, err := found.Effects(ctx); err != nil || d.Partial {
		return errors.Join(err, archive.CheckFullyLogged(d))
	}
	if err := errors.Join(r.requireFreeSpace(r.staging.Root, found.Bytes()), r.preventGTIDReuse(set, t)); err != nil {
		return err
	}
	dir, err := r.staging.Archive(r.journal.Record.ID)
	if err != nil {
		return err
	}
	m := r.journal.Archived
	m.Rebuild, m.Node = r.journal.Record.ID, r.opts.Node
	newest, _ := r.newestBinlog(t) // a dead server may have lost its index
	if err = r.updateJournal(func(j *journal.Journal) { j.ArchivedBinlog = newest }); err == nil {
		m, err = found.Save(ctx, dir, m)
	}
	if err != nil {
		return err
	}
	r.log.Warn("archived errant transactions", "gtids", set, "transactions", found.Count(), "path", dir.Ref.Path)
	return r.recordArchive(m, dir.Ref.Path)
}

// dropArchive removes what was archived of a datadir that stays in its place.
func (r *Rebuild) dropArchive() error {
	if r.journal.Wiped { // it is all that is left of one that was wiped
		return nil
	}
	err := errors.Join(r.staging.DiscardArchive(r.journal.Record.ID), r.staging.DiscardExtraRows(r.journal.Record.ID))
	if err != nil || r.journal.Record.Archive == nil && r.journal.Record.ExtraRows == nil {
		return err
	}
	return r.updateJournal(func(j *journal.Journal) { j.Record.Archive, j.Record.ExtraRows = nil, nil })
}

// skipKnownDataless leaves behind what the guards found to be without data. The numbers
// of these transactions are not given again.
func (r *Rebuild) skipKnownDataless(ctx context.Context, f policy.Facts, sets gtids.Arithmetic) error {
	if !f.ErrantTransactions.Discardable() || f.ErrantTransactions.GTIDs == r.journal.Dataless.GTIDs {
		return nil
	}
	return r.recordDataless(ctx, r.newErrantFinder(f.Self, *f.Primary, sets), f.ErrantTransactions.GTIDs, f.ErrantTransactions.Changes)
}

// revalidateDataless forgets them where the logs were reset since: then their numbers
// may be those of others.
func (r *Rebuild) revalidateDataless() error {
	if r.journal.Dataless.Log == "" || r.binaryLogs().ContinuesFrom(r.journal.Dataless.Log) {
		return nil
	}
	return r.updateJournal(func(j *journal.Journal) { j.Dataless = journal.DatalessGTIDs{} })
}

// skipIfDataless looks into what came in since preflight, and says whether that is
// without data, too. What cannot be found out is not; who archives says why.
func (r *Rebuild) skipIfDataless(ctx context.Context, t archive.Finder, set string) (bool, error) {
	found, err := r.findErrant(ctx, t, set)
	if err != nil {
		r.log.Warn("cannot inspect the errant transactions", "gtids", set, "error", err)
		return false, nil
	}
	d, err := found.Effects(ctx)
	if err != nil || !d.Dataless {
		r.log.Warn("errant transactions may contain data that exists only on this node", "gtids", set, "what", model.AbbreviateList(d.Descriptions), "error", err)
		return false, nil
	}
	return true, r.recordDataless(ctx, t, set, d.Descriptions)
}

func (r *Rebuild) recordDataless(ctx context.Context, t archive.Finder, set string, what []string) error {
	if err := r.preventGTIDReuse(set, t); err != nil {
		return err
	}
	all, err := t.Sets.GTIDUnion(ctx, r.journal.Dataless.GTIDs, set)
	if err != nil {
		return err
	}
	newest, err := r.newestBinlog(t)
	if err != nil {
		return err
	}
	r.log.Info("the errant transactions change no data; they remain in the old datadir", "gtids", set, "what", model.AbbreviateList(what))
	return r.updateJournal(func(j *journal.Journal) { j.Dataless = journal.DatalessGTIDs{GTIDs: all, Log: newest} })
}

// newestBinlog is the live server's newest binary log, empty where it writes none.
func (r *Rebuild) newestBinlog(t archive.Finder) (string, error) {
	if !t.Self.LogBin {
		return "", nil
	}
	return r.binaryLogs().Newest()
}

// archiveProblem says why what was archived does not count any more, empty where it does.
func (r *Rebuild) archiveProblem() string {
	for _, f := range r.journal.Archived.Files {
		path := filepath.Join(r.journal.Record.Archive.Path, f.Name)
		if info, err := os.Lstat(path); isGone(err) || err == nil && info.Size() != f.Bytes {
			return path + " was changed or removed after it was archived"
		}
	}
	if log := r.journal.ArchivedBinlog; log != "" && r.binaryLogs().ResetSince(log) {
		return "the binary logs were reset, so the archived GTIDs may now identify different transactions"
	}
	return ""
}

func (r *Rebuild) binaryLogs() binlog.Logs {
	return binlog.LogsOf(r.staging.Live.Path, r.journal.Paths, "log_bin", false)
}

// findErrant finds the transactions of set, beside those that are dealt with.
func (r *Rebuild) findErrant(ctx context.Context, t archive.Finder, set string) (*archive.ErrantTransactions, error) {
	kept, err := t.Sets.GTIDUnion(ctx, r.journal.Archived.GTIDs, r.journal.Dataless.GTIDs)
	if err != nil {
		return nil, err
	}
	return t.Find(ctx, set, kept)
}

// objectsFile is the file of an archive with the definitions of what was made
// on this node alone.
const objectsFile = "objects.sql"

// saveLocalObjects keeps how that was made, for who misses it: the rows stay in the old
// datadir. What this account is not shown stands there too.
func (r *Rebuild) saveLocalObjects(ctx context.Context) error {
	if len(r.facts.LocalObjects.Objects) == 0 {
		return nil
	}
	objects, err := r.opts.Server.Objects(ctx)
	if err != nil {
		return err
	}
	dir, err := r.staging.Archive(r.journal.Record.ID)
	if err != nil {
		return err
	}
	err = dir.Create(objectsFile, func(f *os.File) error {
		for _, o := range mysql.InCreationOrder(objects) {
			if !slices.Contains(r.facts.LocalObjects.Objects, o.String()) {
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
	m := r.journal.Archived
	m.Rebuild, m.Node, m.Objects = r.journal.Record.ID, r.opts.Node, r.facts.LocalObjects.Objects
	if m, err = m.Save(dir, r.facts.Self); err != nil {
		return err
	}
	r.log.Warn("saved the definitions of objects that exist only on this node; the clone will not contain them", "objects", model.AbbreviateList(m.Objects), "path", dir.Ref.Path)
	return r.recordArchive(m, dir.Ref.Path)
}

// definition is text for a file, never for a log: an account's has the hash of
// its password.
func (r *Rebuild) definition(ctx context.Context, o mysql.Object) string {
	text, err := r.opts.Server.Definition(ctx, o)
	if err != nil {
		return quote.Comment(o.String()+": resilver could not read the definition; the object is in the old datadir") + "\n"
	}
	return quote.Comment(o.String()) + text + "\n"
}

// recordArchive names the archive in the label, and in what history will have.
func (r *Rebuild) recordArchive(m archive.Manifest, path string) error {
	return r.updateJournal(func(j *journal.Journal) {
		j.Archived = m
		j.Record.Archive = &model.Archive{Path: path, GTIDs: gtids.Abbreviate(m.GTIDs), Transactions: m.Transactions, Bytes: m.Bytes, Objects: len(m.Objects)}
	})
}

// dataLossGuards are those that keep data from being lost with a swap; where an
// operator lets one fail, some may exist in the old datadir alone.
var dataLossGuards = []string{"local-objects", "not-systemic", "engines", "same-filters", "not-delayed"}

// uniqueData is what, as far as can be known, exists in the old datadir alone, empty
// for nothing. It decides whether that may be let go while it is the newest.
func (r *Rebuild) uniqueData() string {
	f, cause := r.facts, r.journal.Record.Cause
	switch {
	case !r.replacesWithCopy() || !f.LocalObjects.Checked:
		return "it was not checked for unique data"
	case r.discardsErrant():
		return "errant transactions that an operator chose to discard"
	case r.journal.Record.ExtraRows != nil && r.journal.Record.ExtraRows.UnsavedReason != "":
		return "extra rows that the primary lacked"
	case r.journal.Record.Archive != nil || f.Errant.UnknownReason() != "" || f.Errant.Problem != "":
		return "errant transactions"
	case f.LocalObjects.Err != "" || len(f.LocalObjects.Objects) > 0:
		return "objects that existed on no other node: " + cmp.Or(f.LocalObjects.Err, model.AbbreviateList(f.LocalObjects.Objects))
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
