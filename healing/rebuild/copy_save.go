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

// makeRoomAndSave makes the staging area, and saves what only this node has,
// where the policy is to; else the errant guard has refused.
//
// Users know this step as "quarantine", so that name stays. But it runs before the
// copy: the old datadir goes into quarantine after the swap (finalize.go), whole in any case.
func (r *Rebuild) makeRoomAndSave(ctx context.Context) error {
	if err := r.makeRoom(ctx); err != nil {
		return err
	}
	if err := r.archiveErrant(ctx); err != nil {
		return err
	}
	if err := r.keepRows(ctx); err != nil {
		return err
	}
	if err := r.define(ctx); err != nil {
		return endf(errCancelled, "safety check local-objects: %w", err)
	}
	return nil
}

// keepRows keeps the rows that only this replica has, as far as comparisons know of them: the
// old datadir does not stay for ever. Rows that cannot be read stay there, and hold up no heal
// but one that wipes first.
func (r *Rebuild) keepRows(ctx context.Context) error {
	if r.o.SaveExtraRows == nil || r.j.Provision {
		return nil
	}
	need := r.facts.RequiredBytes // which the copy takes besides
	if r.j.Wiping() {
		need = 0
	}
	kept, err := r.o.SaveExtraRows(ctx, r.ID(), r.j.Primary, r.facts.Down == nil, func(bytes int64) error { return r.room(r.place.Root, need+bytes) })
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		kept = &model.ExtraRows{UnsavedReason: err.Error()}
	}
	if kept == nil {
		return nil
	}
	if kept.UnsavedReason != "" && r.j.Wiping() {
		return endf(errCancelled, "safety check wipe-first: extra rows that the primary lacks cannot be saved and would be lost (on %s, run `resilver scan --status` to list their tables, or `resilver scan --remove-surplus` to delete the rows): %s", r.o.Node, kept.UnsavedReason)
	}
	r.log.Warn("found extra rows that the primary lacks", "kept", kept.Rows, "file", kept.File, "unread", kept.UnsavedReason)
	return r.note(func(j *journal.Journal) { j.Record.ExtraRows = kept })
}

// makeRoomForBackup refuses what could not be kept in the end.
func (r *Rebuild) makeRoomForBackup(ctx context.Context) error {
	if err := r.keepable(); err != nil {
		return err
	}
	return r.makeRoom(ctx)
}

// makeRoom makes the staging area, here and elsewhere.
func (r *Rebuild) makeRoom(ctx context.Context) error {
	if err := r.place.Prepare(); err != nil {
		return err
	}
	if err := r.scatter(ctx); err != nil {
		return err
	}
	for _, part := range r.j.ExternalDirs {
		if err := part.Prepare(r.j.Record.ID); err != nil {
			return err
		}
	}
	return r.clearStaging()
}

// clearStaging makes room where the copy goes. A directory there that no
// journal knows is never removed: where a state directory was lost in the
// middle of a rebuild it is the old data. It is set aside like that.
func (r *Rebuild) clearStaging() error {
	scratch, err := r.place.Find(datadir.NameScratch)
	if err == nil {
		err = r.place.Discard(scratch)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	left, err := r.place.Adopt(datadir.NameNew, r.j.Live)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	r.log.Warn("moving aside a directory that belongs to no known rebuild", "path", left.Path)
	_, err = r.place.Quarantine(datadir.QuarantineRequest{ID: "found-" + r.j.Record.ID, Old: left})
	return err
}

// givesUp says that an operator has accepted another node's data: what only this
// one has is kept with its old datadir, and nowhere else.
func (r *Rebuild) givesUp() bool { return r.j.Record.Cause.State().Has(state.DiscardedHistory) }

// archives says that what only this node has is archived.
func (r *Rebuild) archives() bool { return r.o.Policy().ArchivesErrant() || r.j.ArchiveErrant }

func (r *Rebuild) trailOf(self state.Observation, primary model.PeerState, sets gtids.Arithmetic) archive.Finder {
	return archive.Finder{Datadir: r.j.Live.Path, Paths: r.j.Paths,
		Self: self, Primary: primary.Observation, PrimaryAtDetection: r.o.PrimaryAtDetection(primary.Observation), Sets: sets,
		Objects: r.o.Server.Objects, PrimaryContents: primary.Contents,
		PrimaryObjects: func(ctx context.Context) ([]string, error) { return r.o.Peers.Objects(ctx, primary.Report.Node) }}
}

// archiveErrant archives what preflight found that only this node has. Where that
// does not succeed the rebuild is given up, with nothing touched.
func (r *Rebuild) archiveErrant(ctx context.Context) error {
	if r.j.Provision {
		return nil
	}
	if r.facts.Errant.Problem == "" {
		return r.spareFound(ctx, r.facts, r.sets())
	}
	t := r.trailOf(r.facts.Self, *r.facts.Primary, r.sets())
	if r.givesUp() {
		r.log.Warn("discarding errant transactions on operator request; they remain in the old datadir", "gtids", r.facts.Errant.Problem)
		if r.j.Flavor == "mariadb" {
			return nil
		}
		return r.identityAfter(r.facts.Errant.Problem, t)
	}
	if !r.archives() {
		return nil
	}
	if err := r.archive(ctx, t, r.facts.Errant.Problem); err != nil {
		return endf(errCancelled, "safety check errant: %w", err)
	}
	return nil
}

// replaces says that a copy takes the place of data which are kept: what only they have may be
// archived as late as in stop.
func (r *Rebuild) replaces() bool {
	return !r.j.Record.IsRollback() && !r.j.Wiping() && !r.j.Provision && r.j.Flashback == nil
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
		err = r.ask(ctx, policy.AfterOffline, facts)
	}
	no, _ := errors.AsType[*refusedError](err)
	if no == nil || !r.replaces() || len(no.guards) > 1 || no.guards[0].ID != "nothing-lost" || no.guards[0].Verdict != model.Fail {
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
	return r.ask(ctx, policy.AfterOffline, facts)
}

// archive keeps the transactions of set, which only this node has, beside the
// place where the old datadir will be. In the end it holds exactly these, or it
// is an error.
func (r *Rebuild) archive(ctx context.Context, t archive.Finder, set string) error {
	found, err := r.find(ctx, t, set)
	if err != nil {
		return err
	}
	if d, err := found.Effects(ctx); err != nil || d.Partial {
		return errors.Join(err, archive.CheckFullyLogged(d))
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
	newest, _ := r.newestLog(t) // a dead server may have lost its index
	if err = r.note(func(j *journal.Journal) { j.ArchivedBinlog = newest }); err == nil {
		m, err = found.Save(ctx, dir, m)
	}
	if err != nil {
		return err
	}
	r.log.Warn("archived errant transactions", "gtids", set, "transactions", found.Count(), "path", dir.Ref.Path)
	return r.noteArchive(m, dir.Ref.Path)
}

// dropArchive removes what was archived of a datadir that stays in its place.
func (r *Rebuild) dropArchive() error {
	if r.j.Wiped { // it is all that is left of one that was wiped
		return nil
	}
	err := errors.Join(r.place.DiscardArchive(r.j.Record.ID), r.place.DiscardExtraRows(r.j.Record.ID))
	if err != nil || r.j.Record.Archive == nil && r.j.Record.ExtraRows == nil {
		return err
	}
	return r.note(func(j *journal.Journal) { j.Record.Archive, j.Record.ExtraRows = nil, nil })
}

// spareFound leaves behind what the guards found to be without data. The numbers
// of these transactions are not given again.
func (r *Rebuild) spareFound(ctx context.Context, f policy.Facts, sets gtids.Arithmetic) error {
	if !f.ErrantTransactions.Discardable() || f.ErrantTransactions.GTIDs == r.j.Dataless.GTIDs {
		return nil
	}
	return r.leaveBehind(ctx, r.trailOf(f.Self, *f.Primary, sets), f.ErrantTransactions.GTIDs, f.ErrantTransactions.Changes)
}

// stillSpared forgets them where the logs were reset since: then their numbers
// may be those of others.
func (r *Rebuild) stillSpared() error {
	if r.j.Dataless.Log == "" || r.binaryLogs().ContinuesFrom(r.j.Dataless.Log) {
		return nil
	}
	return r.note(func(j *journal.Journal) { j.Dataless = journal.DatalessGTIDs{} })
}

// spare looks into what came in since preflight, and says whether that is
// without data, too. What cannot be found out is not; who archives says why.
func (r *Rebuild) spare(ctx context.Context, t archive.Finder, set string) (bool, error) {
	found, err := r.find(ctx, t, set)
	if err != nil {
		r.log.Warn("cannot inspect the errant transactions", "gtids", set, "error", err)
		return false, nil
	}
	d, err := found.Effects(ctx)
	if err != nil || !d.Dataless {
		r.log.Warn("errant transactions may contain data that exists only on this node", "gtids", set, "what", model.AbbreviateList(d.Descriptions), "error", err)
		return false, nil
	}
	return true, r.leaveBehind(ctx, t, set, d.Descriptions)
}

func (r *Rebuild) leaveBehind(ctx context.Context, t archive.Finder, set string, what []string) error {
	if err := r.identityAfter(set, t); err != nil {
		return err
	}
	all, err := t.Sets.GTIDUnion(ctx, r.j.Dataless.GTIDs, set)
	if err != nil {
		return err
	}
	newest, err := r.newestLog(t)
	if err != nil {
		return err
	}
	r.log.Info("the errant transactions change no data; they remain in the old datadir", "gtids", set, "what", model.AbbreviateList(what))
	return r.note(func(j *journal.Journal) { j.Dataless = journal.DatalessGTIDs{GTIDs: all, Log: newest} })
}

// newestLog is the live server's newest binary log, empty where it writes none.
func (r *Rebuild) newestLog(t archive.Finder) (string, error) {
	if !t.Self.LogBin {
		return "", nil
	}
	return r.binaryLogs().Newest()
}

// archiveLacks says why what was archived does not count any more, empty where it does.
func (r *Rebuild) archiveLacks() string {
	for _, f := range r.j.Archived.Files {
		path := filepath.Join(r.j.Record.Archive.Path, f.Name)
		if info, err := os.Lstat(path); gone(err) || err == nil && info.Size() != f.Bytes {
			return path + " was changed or removed after it was archived"
		}
	}
	if log := r.j.ArchivedBinlog; log != "" && r.binaryLogs().ResetSince(log) {
		return "the binary logs were reset, so the archived GTIDs may now identify different transactions"
	}
	return ""
}

func (r *Rebuild) binaryLogs() binlog.Logs {
	return binlog.LogsOf(r.place.Live.Path, r.j.Paths, "log_bin", false)
}

// find finds the transactions of set, beside those that are dealt with.
func (r *Rebuild) find(ctx context.Context, t archive.Finder, set string) (*archive.ErrantTransactions, error) {
	kept, err := t.Sets.GTIDUnion(ctx, r.j.Archived.GTIDs, r.j.Dataless.GTIDs)
	if err != nil {
		return nil, err
	}
	return t.Find(ctx, set, kept)
}

// objectsName is the file of an archive with the definitions of what was made
// on this node alone.
const objectsName = "objects.sql"

// define keeps how that was made, for who misses it: the rows stay in the old
// datadir. What this account is not shown stands there too.
func (r *Rebuild) define(ctx context.Context) error {
	if len(r.facts.LocalObjects.Objects) == 0 {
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
	m := r.j.Archived
	m.Rebuild, m.Node, m.Objects = r.j.Record.ID, r.o.Node, r.facts.LocalObjects.Objects
	if m, err = m.Save(dir, r.facts.Self); err != nil {
		return err
	}
	r.log.Warn("saved the definitions of objects that exist only on this node; the clone will not contain them", "objects", model.AbbreviateList(m.Objects), "path", dir.Ref.Path)
	return r.noteArchive(m, dir.Ref.Path)
}

// definition is text for a file, never for a log: an account's has the hash of
// its password.
func (r *Rebuild) definition(ctx context.Context, o mysql.Object) string {
	text, err := r.o.Server.Definition(ctx, o)
	if err != nil {
		return quote.Comment(o.String()+": resilver could not read the definition; the object is in the old datadir") + "\n"
	}
	return quote.Comment(o.String()) + text + "\n"
}

// noteArchive names the archive in the label, and in what history will have.
func (r *Rebuild) noteArchive(m archive.Manifest, path string) error {
	return r.note(func(j *journal.Journal) {
		j.Archived = m
		j.Record.Archive = &model.Archive{Path: path, GTIDs: gtids.Abbreviate(m.GTIDs), Transactions: m.Transactions, Bytes: m.Bytes, Objects: len(m.Objects)}
	})
}

// looseGuards are those that keep data from being lost with a swap; where an
// operator lets one fail, some may exist in the old datadir alone.
var looseGuards = []string{"local-objects", "not-systemic", "engines", "same-filters", "not-delayed"}

// existsOnlyThere is what, as far as can be known, exists in the old datadir alone, empty
// for nothing. It decides whether that may be let go while it is the newest.
func (r *Rebuild) existsOnlyThere() string {
	f, cause := r.facts, r.j.Record.Cause
	switch {
	case !r.replaces() || !f.LocalObjects.Checked:
		return "it was not checked for unique data"
	case r.givesUp():
		return "errant transactions that an operator chose to discard"
	case r.j.Record.ExtraRows != nil && r.j.Record.ExtraRows.UnsavedReason != "":
		return "extra rows that the primary lacked"
	case r.j.Record.Archive != nil || f.Errant.UnknownReason() != "" || f.Errant.Problem != "":
		return "errant transactions"
	case f.LocalObjects.Err != "" || len(f.LocalObjects.Objects) > 0:
		return "objects that existed on no other node: " + cmp.Or(f.LocalObjects.Err, model.AbbreviateList(f.LocalObjects.Objects))
	case !cause.State().OnlyMissingData():
		return "possibly local rows or objects, because the node's fault was " + string(cause.Reason)
	}
	for _, id := range looseGuards {
		if slices.Contains(r.j.Override, id) {
			return "safety check " + id + " was overridden"
		}
	}
	return ""
}
