package rebuild

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/rows/compare"
	"resilver/healing/rows/scan"
	"resilver/healing/rows/schemadiff"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// bootTimeout is what a private server gets until it answers.
const bootTimeout = 5 * time.Minute

// testStart boots the copy once, sealed, and makes it fit to be the live one.
func (r *Rebuild) testStart(ctx context.Context) error {
	links, err := swap.HideLinks(r.journal.Staged)
	if err != nil {
		return err
	}
	out, err := r.testStartAndCompare(ctx, sandbox.TestStartOptions{
		Options: sandbox.Options{CommandLine: r.sandboxCommandLine(), Paths: r.journal.Paths, StagingArea: r.staging.Root, BindMounts: r.tablespaceMounts(), Extensions: r.extensions, BootTimeout: bootTimeout, Logger: r.log},
		Datadir: r.journal.Staged.Path, Connect: r.opts.Connect, DonorExecuted: r.donorGTIDsAfter,
		Reported: r.staged.Reported, Replicated: r.staged.Replicated,
		AnyEngine: r.overridden("engines"), CheckSchema: r.checkCloneSchema, ReadOnlyByManager: r.managerStartsReadOnly(ctx),
	})
	if err != nil {
		return err
	}
	if err := r.stageTablespaces(out.ExternalTablespaces, links); err != nil {
		return err
	}
	if r.journal.Record.Trigger != state.TriggerBackup { // which stays in one directory
		if err := r.stageExternalFiles(); err != nil {
			return err
		}
	}
	// The rehearsal wrote files of its own; they are the owner's already.
	if err := datadir.Sync(r.journal.Staged.Path); err != nil {
		return err
	}
	r.log.Info("clone passed the test-start", "gtids_restored", out.GTIDsRestored, "events_disabled", out.Events)
	own := r.extensionsSummary(out)
	if err := r.updateJournal(func(j *journal.Journal) {
		j.Executed, j.Persisted, j.Record.Extensions = out.Executed, out.Persisted, own
	}); err != nil {
		return err
	}
	if err := cmp.Or(r.checkGTIDReuse(r.journal.Archived.GTIDs), r.checkGTIDReuse(r.journal.Dataless.GTIDs)); err != nil || r.journal.Record.IsDrill() {
		return err
	}
	if err := r.savePassword(); err != nil {
		return err
	}
	return r.updateJournal(func(j *journal.Journal) { j.TestStartedAt = state.StampOf(time.Now()) })
}

// testStartAndCompare rehearses, and compares the copy in between, where it is to be. The
// step's clock stands still for that: it ends when nothing goes on any more.
func (r *Rebuild) testStartAndCompare(ctx context.Context, o sandbox.TestStartOptions) (sandbox.TestStartResult, error) {
	if !r.checksumEnabled() {
		return r.opts.Machine.TestStart(ctx, o)
	}
	id, back, err := r.assignTemporaryIdentity()
	if err != nil {
		return sandbox.TestStartResult{}, err
	}
	o.ReplicaServerID = id
	o.Compare = func(ctx context.Context, db *mysql.Server) error {
		r.deadline.pause()
		defer r.deadline.resume()
		ctx, stop := context.WithCancelCause(ctx)
		defer stop(nil)
		defer r.watchFreeSpace(ctx, stop)() // it replicates, and keeps relay logs
		return r.checksumClone(ctx, db)
	}
	out, err := r.opts.Machine.TestStart(ctx, o)
	if err != nil {
		return out, err
	}
	return out, back()
}

// donorExecuted asks the donor what it has executed, for a while: one hiccup
// must not cost the copy.
func (r *Rebuild) donorExecuted(ctx context.Context) (set string, err error) {
	err = retry.Until(ctx, policy.GuardRetryTimeout, time.Second, func() (bool, error) {
		set, err = preflight.ExecutedAt(ctx, r.opts.Peers, r.journal.Record.Donor)
		return err == nil, err
	})
	return set, err
}

// A copy must have every schema, table, index and routine that the primary has.
// What the primary changes meanwhile says nothing against it, so only that
// counts which two looks at the primary found the same: one before the copy,
// whose transactions the donor had by then, and one after it, where the copy lacks something.

// snapshotPrimarySchema takes the first look, and gives a donor up that falls short before
// anything is copied from it.
func (r *Rebuild) snapshotPrimarySchema(ctx context.Context) error {
	primary := r.localRole().Primary
	first, err := r.fetchSchema(ctx, primary)
	if errors.Is(err, model.ErrOlderRelease) {
		r.log.Warn("skipped the clone's schema check against the primary", "primary", primary, "error", err)
		return r.updateJournal(func(j *journal.Journal) {
			j.Record.SchemaCheck = &model.SchemaCheck{Primary: primary, Skipped: model.ErrOlderRelease.Error()}
		})
	}
	if err != nil {
		return outcomef(errCancelled, "list the primary's tables: %w", err)
	}
	r.primarySchema = &first
	return r.checkDonorSchema(ctx, primary, first)
}

// checkCloneSchema holds the rehearsed copy against the primary.
func (r *Rebuild) checkCloneSchema(ctx context.Context, db *mysql.Server) error {
	if r.primarySchema == nil {
		return nil // the primary's sidecar cannot say
	}
	primary := r.journal.Primary
	copied, err := db.Structure(ctx)
	if err != nil {
		return err
	}
	later := *r.primarySchema
	if len(later.Missing(copied)) > 0 { // else it needs no primary, which may be away
		if later, err = r.fetchSchema(ctx, primary); err != nil {
			return outcomef(errCancelled, "list the primary's tables: %w", err)
		}
	}
	settled := r.primarySchema.Stable(later)
	missing := settled.Missing(copied)
	if len(missing) == 0 {
		return r.updateJournal(func(j *journal.Journal) {
			j.Record.SchemaCheck = &model.SchemaCheck{Primary: primary, Objects: len(settled.Hashes)}
		})
	}
	if err := r.checkDonorSchema(ctx, primary, later); err != nil {
		return err
	}
	return outcomef(errCancelled, "the clone lacks objects that both the primary and the donor have: %s; they may have been changed on the primary and then changed back", model.AbbreviateList(missing))
}

// checkDonorSchema blames a donor that lacks something of the primary's.
func (r *Rebuild) checkDonorSchema(ctx context.Context, primary string, first model.SchemaSnapshot) error {
	donor := r.journal.Record.Donor
	if donor == primary {
		return nil
	}
	l := schemadiff.Comparison{
		Sets: r.gtidArithmetic(), Timeout: policy.GuardRetryTimeout + r.opts.Policy().Donor.MaxLag,
		Primary:        func(ctx context.Context) (model.SchemaSnapshot, error) { return r.fetchSchema(ctx, primary) },
		PrimaryObjects: func(ctx context.Context) (model.SchemaSnapshot, error) { return r.fetchSchema(ctx, donor) },
		Observe: func(ctx context.Context) (state.Observation, error) {
			state, err := preflight.FetchPeerState(ctx, r.opts.Peers, donor)
			return state.Observation, err
		},
	}
	missing, err := l.Missing(ctx, first)
	switch {
	case errors.Is(err, model.ErrOlderRelease):
		return nil // the copy itself tells
	case err != nil:
		return outcomef(errCancelled, "list the donor's tables: %w", err)
	case len(missing) > 0:
		return &donorError{fmt.Errorf("%s lacks objects that the primary has: %s", donor, model.AbbreviateList(missing)), false}
	}
	return nil
}

// gtidArithmetic counts GTID sets for this rebuild, also while its own server is dead.
func (r *Rebuild) gtidArithmetic() gtids.Arithmetic {
	if r.facts.Down != nil {
		return gtids.ViaPeer(r.opts.Peers, r.localRole().Primary)
	}
	return r.opts.Server
}

// fetchSchema asks a node for its structure, again where it was only slow.
func (r *Rebuild) fetchSchema(ctx context.Context, node string) (out model.SchemaSnapshot, err error) {
	err = retry.Until(ctx, policy.GuardRetryTimeout, time.Second, func() (bool, error) {
		out, err = r.opts.Peers.Structure(ctx, node)
		out = out.Without(r.opts.PrimaryOnly)
		return err == nil || errors.Is(err, model.ErrOlderRelease), err
	})
	return out, err
}

// What verify.checksum says.
const (
	ChecksumOff    = "off"
	ChecksumSample = "sample" // the table of the fault, and of the others some chunks
	ChecksumFull   = "full"
)

// checksumEnabled says that the copy is held against the primary.
func (r *Rebuild) checksumEnabled() bool {
	return r.opts.Checksum == ChecksumSample || r.opts.Checksum == ChecksumFull
}

// checkComparable finds out before anything is copied whether a copy could be
// compared.
func (r *Rebuild) checkComparable(ctx context.Context, source mysql.SourceConfig) error {
	if !r.checksumEnabled() {
		return nil
	}
	var err error
	switch {
	case len(source.Filters) > 0 || r.facts.Self.Source() != nil && r.facts.Self.Source().Filters != "":
		err = errors.New("a replica with replication filters cannot be compared with the primary: set verify.checksum to off")
	case r.journal.Flavor == "mariadb" && len(r.journal.ExternalTablespaces) > 0:
		err = errors.New("a clone with external tablespaces cannot replicate before the swap: set verify.checksum to off")
	case r.password.IsZero():
		err = errors.New("the replication password is unknown: set the account in mysql.replication")
	default:
		_, err = r.newComparison(compare.Options{Timeout: policy.GuardRetryTimeout}).Tables(ctx)
	}
	if err != nil {
		return outcomef(errCancelled, "verify.checksum: %w", err)
	}
	return nil
}

// assignTemporaryIdentity gives the copy an identity of its own for as long as it is rehearsed: it
// replicates while the live server may still be connected to the same source,
// and a source has each of them once. The function returned takes it back.
func (r *Rebuild) assignTemporaryIdentity() (id uint32, back func() error, err error) {
	for id == 0 || id == r.facts.Self.ServerID {
		var b [4]byte
		if _, err := rand.Read(b[:]); err != nil {
			return 0, nil, err
		}
		id = binary.BigEndian.Uint32(b[:]) | 1<<31 // away from those that people give
	}
	uuid, err := newUUID()
	if err != nil {
		return 0, nil, err
	}
	var was []byte
	if r.journal.Flavor == "mariadb" { // which has none
		return id, func() error { return nil }, nil
	}
	err = datadir.EditFile(r.journal.Staged, autoCnf, func(b []byte) []byte {
		was = b
		return autoCnfContents(uuid)
	})
	if err == nil && was == nil {
		err = errors.New("cannot set server_uuid: the clone has no auto.cnf")
	}
	back = func() error {
		return datadir.EditFile(r.journal.Staged, autoCnf, func([]byte) []byte { return was })
	}
	return id, back, err
}

// checksumClone has the scanner hold the copy against the primary, and fails where they differ.
// Nobody can read the primary as of the copy's moment, so the copy replicates to each of its snapshots.
func (r *Rebuild) checksumClone(ctx context.Context, db *mysql.Server) error {
	source, err := r.sourceWithPassword()
	if err != nil {
		return err
	}
	source.Delay, source.AutoFailover = 0, false
	if err := db.ConfigureSource(ctx, source); err != nil {
		return err
	}
	of := scan.Copy{Server: db, Channel: source.Channel, Primary: r.journal.Primary, Mode: r.opts.Checksum, First: r.namedInApplierError, Replaces: !r.journal.Record.IsDrill()}
	if r.opts.Checksum == ChecksumSample {
		of.Sample = r.opts.Sample
	}
	r.log.Info("checksum comparison started", "mode", of.Mode, "with", of.Primary)
	began := time.Now()
	out, err := r.opts.CompareCopy(ctx, of)
	err = cmp.Or(err, r.updateJournal(func(j *journal.Journal) { j.Record.Checksum = &out }))
	if _, is := errors.AsType[*scan.DiffersError](err); is {
		return &donorError{fmt.Errorf("the clone from %s %w", r.journal.Record.Donor, err), false}
	}
	if _, is := errors.AsType[*compare.InconclusiveError](err); is { // nothing is said against the data
		return outcomef(errCancelled, "verify.checksum: %w", err)
	}
	if err == nil {
		r.log.Info("clone verified by checksum", "tables", out.Tables, "chunks", out.Chunks, "rows", out.Rows, "left_out", out.SkippedCount,
			"seconds", time.Since(began).Seconds(), "position", out.Position)
	}
	return err
}

// namedInApplierError says that the fault's message names a table, as of errors 1032 and
// 1062: "Could not execute Write_rows event on table shop.orders; …".
func (r *Rebuild) namedInApplierError(t model.TableName) bool {
	src := r.facts.Self.Source()
	return src != nil && strings.Contains(src.Applier.Message, " on table "+t.String()+";")
}
