package rebuild

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"resilver/healing/rebuild/journal"
	"resilver/healing/rows/archive"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Errant transactions exist on this node but not on the primary. Before the node's data is replaced, each one must
// be archived, be found dataless (it changes neither rows nor definitions), or be discarded by an operator.

// discardsErrant reports whether this node's errant transactions may be dropped without archiving, because an operator
// has declared another node's data authoritative. They then remain only in this node's old datadir.
func (r *Rebuild) discardsErrant() bool {
	return r.journal.Record.Cause.State().Has(state.DiscardedHistory)
}

// withoutDiscarded removes from lostGTIDs the errant transactions that an operator chose to discard. Only the
// transactions that were written on this node after that decision remain.
func (r *Rebuild) withoutDiscarded(lostGTIDs string) (string, error) {
	discarded := r.journal.OwnGTIDs
	if listed := r.opts.Leases.State().Accepted.DivergenceOf(r.opts.Node); listed.Compared() {
		discarded = &listed.OwnGTIDs
	}
	if discarded == nil { // an older release has started this rebuild
		return "", nil
	}
	return gtidset.Subtract(state.WrittenOn(lostGTIDs, r.journal.UUID), *discarded)
}

// archivesErrant reports whether the policy or an operator allows archiving errant transactions.
func (r *Rebuild) archivesErrant() bool {
	return r.opts.Policy().ArchivesErrant() || r.journal.ArchiveErrant
}

// isOrdinaryRebuild reports whether the rebuild swaps in a clone and keeps the old datadir. It is false for a rollback,
// a restore, a flashback (undoing errant transactions in place) and the first clone of an empty server (--provision). It is also
// false for a --wipe-first rebuild that has not deleted the data yet. Only an ordinary rebuild can still archive errant
// transactions that it finds when it stops mysqld.
func (r *Rebuild) isOrdinaryRebuild() bool {
	return !r.journal.Record.IsRollback() && r.journal.Restore == nil && !r.journal.Wiping() && !r.journal.Provision && r.journal.Flashback == nil
}

// newErrantFinder returns a finder that locates this node's errant transactions in its logs.
func (r *Rebuild) newErrantFinder(self state.Observation, primary model.PeerState) archive.Finder {
	return archive.Finder{
		Datadir:            r.journal.Live.Path,
		Paths:              r.journal.Paths,
		Self:               self,
		Primary:            primary.Observation,
		PrimaryAtDetection: r.opts.PrimaryAtDetection(primary.Observation),
		Server:             r.opts.Server,
		Objects:            r.opts.Server.Objects,
		PrimaryContents:    primary.Contents,
		PrimaryObjects: func(ctx context.Context) ([]string, error) {
			return r.opts.Peers.Objects(ctx, primary.Report.Node)
		},
	}
}

// findErrant locates the transactions of errantGTIDs in this node's logs. It omits those that are already archived or
// are known to change no data.
func (r *Rebuild) findErrant(
	ctx context.Context, finder archive.Finder, errantGTIDs string,
) (*archive.ErrantTransactions, error) {
	handled, err := gtidset.Union(r.journal.Archived.GTIDs, r.journal.Dataless.GTIDs)
	if err != nil {
		return nil, err
	}
	return finder.Find(ctx, errantGTIDs, handled)
}

// archiveErrant saves to an archive the errant transactions that the preflight step found. The policy or an operator
// must allow that, unless no client ever received an OK for them (Unacknowledged). Transactions are not archived if
// they change no data, or if an operator chose to discard them. If archiving fails, the rebuild is cancelled with the
// live server untouched.
func (r *Rebuild) archiveErrant(ctx context.Context) error {
	if r.journal.Provision {
		return nil
	}
	if r.facts.PredatesRestore {
		return r.assignNewUUID() // the clone lacks the GTIDs that this server wrote after the backup
	}

	if r.facts.Errant.Problem == "" {
		return r.skipKnownDataless(r.facts)
	}

	finder := r.newErrantFinder(r.facts.Self, *r.facts.Primary)
	if r.discardsErrant() {
		r.log.Warn("discarding errant transactions on operator request; they remain in the old datadir",
			"gtids", r.facts.Errant.Problem)
		if r.journal.Flavor == "mariadb" {
			return nil
		}
		return r.preventGTIDReuse(r.facts.Errant.Problem, finder)
	}

	if !r.archivesErrant() && !r.facts.ErrantTransactions.Unacknowledged {
		return nil
	}
	if err := r.archiveTransactions(ctx, finder, r.facts.Errant.Problem); err != nil {
		return outcomef(errCancelled, "safety check errant: %w", err)
	}
	return nil
}

// requireNothingLost runs the safety checks that follow taking the server offline, above all that replacing its data
// loses no transaction. No more transactions can arrive at this point. If the only obstacle is errant transactions that
// appeared since they were first archived, it archives those too if allowed, or records that they change no data. It
// then repeats the checks.
func (r *Rebuild) requireNothingLost(ctx context.Context) error {
	gatherAll := r.journal.Wiping() || r.journal.Provision // their safety checks need fresh information

	if err := r.revalidateDataless(); err != nil {
		return err
	}
	err := r.requireGuards(ctx, policy.AfterOffline, gatherAll)
	refusal, _ := errors.AsType[*refusedError](err)
	if refusal == nil || !r.isOrdinaryRebuild() {
		return err
	}
	guard := refusal.guards[0]
	onlyErrant := len(refusal.guards) == 1 && guard.ID == "nothing-lost" && guard.Verdict == model.Fail
	if !onlyErrant {
		return err
	}

	errant := guard.Value
	dataless, err := r.skipIfDataless(ctx, r.errantFinder, errant)
	if err != nil {
		return err
	}
	if !dataless {
		if !r.archivesErrant() {
			return refusal
		}
		if err := r.archiveTransactions(ctx, r.errantFinder, errant); err != nil {
			return fmt.Errorf("%w; %w", refusal, err)
		}
	}
	return r.requireGuards(ctx, policy.AfterOffline, gatherAll)
}

// archiveTransactions saves the transactions of errantGTIDs to an archive, next to where the old datadir will be kept.
// It fails unless it archives exactly these transactions.
func (r *Rebuild) archiveTransactions(ctx context.Context, finder archive.Finder, errantGTIDs string) error {
	found, err := r.findErrant(ctx, finder, errantGTIDs)
	if err != nil {
		return err
	}
	effects, err := found.Effects(ctx)
	if err != nil || effects.Partial {
		return errors.Join(err, archive.CheckFullyLogged(effects))
	}

	spaceErr := r.requireFreeSpace(r.staging.Root, found.Bytes())
	reuseErr := r.preventGTIDReuse(errantGTIDs, finder)
	if err := errors.Join(spaceErr, reuseErr); err != nil {
		return err
	}

	dir, err := r.staging.EnsureArchive(r.journal.Record.ID)
	if err != nil {
		return err
	}
	manifest := r.journal.Archived
	manifest.Rebuild = r.journal.Record.ID
	manifest.Node = r.opts.Node
	manifest.Unacknowledged = r.facts.ErrantTransactions.Unacknowledged && errantGTIDs == r.facts.ErrantTransactions.GTIDs
	if manifest.Unacknowledged { // no client got an OK for them; no operator asked for this archive or may notice it
		if err := dir.KeepForever(); err != nil {
			return err
		}
	}

	newest, _ := r.newestBinlog(finder) // a dead server may have lost its binary log index
	if err := r.updateJournal(func(j *journal.Journal) { j.ArchivedBinlog = newest }); err != nil {
		return err
	}
	manifest, err = found.Save(dir, manifest)
	if err != nil {
		return err
	}

	r.log.Warn("archived errant transactions", "gtids", errantGTIDs, "transactions", found.Count(), "path", dir.Ref.Path,
		"never_acknowledged", manifest.Unacknowledged)
	return r.recordArchive(manifest, dir.Ref.Path)
}

// recordArchive records an archive of errant transactions or local schema objects, which is stored at path. The journal
// gets the whole manifest, and the rebuild's history entry gets a summary.
func (r *Rebuild) recordArchive(manifest archive.Manifest, path string) error {
	return r.updateJournal(func(j *journal.Journal) {
		j.Archived = manifest
		j.Record.Archive = &model.Archive{
			Path:           path,
			GTIDs:          gtids.Abbreviate(manifest.GTIDs),
			Transactions:   manifest.Transactions,
			Bytes:          manifest.Bytes,
			Objects:        len(manifest.Objects),
			Unacknowledged: manifest.Unacknowledged,
		}
	})
}

// archiveProblem describes why the archive of errant transactions is no longer valid, or returns "" if it is valid.
func (r *Rebuild) archiveProblem() string {
	for _, file := range r.journal.Archived.Files {
		path := filepath.Join(r.journal.Record.Archive.Path, file.Name)
		info, err := os.Lstat(path)
		resized := err == nil && info.Size() != file.Bytes
		if isGone(err) || resized {
			return path + " was changed or removed after it was archived"
		}
	}
	if log := r.journal.ArchivedBinlog; log != "" && r.binaryLogs().ResetSince(log) {
		return "the binary logs were reset, so the archived GTIDs may now identify different transactions"
	}
	return ""
}

// dropArchive removes the archive of errant transactions and the saved extra rows, which are redundant if the live
// datadir stays in place. It keeps both if the node's data was wiped.
func (r *Rebuild) dropArchive() error {
	if r.journal.Wiped { // the archive is all that remains of the wiped data
		return nil
	}
	err := errors.Join(r.staging.DiscardArchive(r.journal.Record.ID), r.staging.DiscardExtraRows(r.journal.Record.ID))
	if err != nil {
		return err
	}

	if r.journal.Record.Archive == nil && r.journal.Record.ExtraRows == nil {
		return nil
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Record.Archive = nil
		j.Record.ExtraRows = nil
	})
}

// skipKnownDataless journals that this node's errant transactions need not be kept, if they are already known to change
// no data. Otherwise it does nothing. The parameter facts holds what the safety checks found out about the node.
func (r *Rebuild) skipKnownDataless(facts policy.Facts) error {
	errant := facts.ErrantTransactions
	if !errant.Discardable() || errant.GTIDs == r.journal.Dataless.GTIDs {
		return nil
	}
	return r.recordDataless(r.newErrantFinder(facts.Self, *facts.Primary), errant.GTIDs, errant.Changes)
}

// skipIfDataless inspects errant transactions that appeared after preflight. If they change neither rows nor
// definitions, it journals that the rebuilt server may lack them, and returns true. If it cannot inspect them, it
// returns false and no error: the attempt to archive them will report the error.
func (r *Rebuild) skipIfDataless(ctx context.Context, finder archive.Finder, errantGTIDs string) (bool, error) {
	found, err := r.findErrant(ctx, finder, errantGTIDs)
	if err != nil {
		r.log.Warn("cannot inspect the errant transactions", "gtids", errantGTIDs, "error", err)
		return false, nil
	}
	effects, err := found.Effects(ctx)
	if err != nil || !effects.Dataless {
		r.log.Warn("errant transactions may contain data that exists only on this node",
			"gtids", errantGTIDs, "what", model.AbbreviateList(effects.Descriptions), "error", err)
		return false, nil
	}
	return true, r.recordDataless(finder, errantGTIDs, effects.Descriptions)
}

// recordDataless journals that the transactions of errantGTIDs change no data, so that the rebuilt server may lack
// them. It also prevents the reuse of their GTIDs.
func (r *Rebuild) recordDataless(finder archive.Finder, errantGTIDs string, descriptions []string) error {
	if err := r.preventGTIDReuse(errantGTIDs, finder); err != nil {
		return err
	}

	all, err := gtidset.Union(r.journal.Dataless.GTIDs, errantGTIDs)
	if err != nil {
		return err
	}

	newest, err := r.newestBinlog(finder)
	if err != nil {
		return err
	}

	r.log.Info("the errant transactions change no data; they remain in the old datadir",
		"gtids", errantGTIDs, "what", model.AbbreviateList(descriptions))
	return r.updateJournal(func(j *journal.Journal) { j.Dataless = journal.DatalessGTIDs{GTIDs: all, Log: newest} })
}

// revalidateDataless clears the journal's list of errant GTIDs that change no data, if the binary logs were reset since
// those were inspected. The same GTIDs may now identify other transactions.
func (r *Rebuild) revalidateDataless() error {
	if r.journal.Dataless.Log == "" || r.binaryLogs().ContinuesFrom(r.journal.Dataless.Log) {
		return nil
	}
	return r.updateJournal(func(j *journal.Journal) { j.Dataless = journal.DatalessGTIDs{} })
}

// newestBinlog returns the live server's newest binary log, or "" if binary logging is off.
func (r *Rebuild) newestBinlog(finder archive.Finder) (string, error) {
	if !finder.Self.LogBin {
		return "", nil
	}
	return r.binaryLogs().NewestUnique()
}

// binaryLogs returns a handle on the live server's binary log files.
func (r *Rebuild) binaryLogs() binlog.Logs {
	return binlog.LogsOf(r.staging.Live.Path, r.journal.Paths, "log_bin", false)
}
