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

// rehearse boots the copy once, sealed, and makes it fit to be the live one.
func (r *Rebuild) rehearse(ctx context.Context) error {
	links, err := swap.HideLinks(r.j.Staged)
	if err != nil {
		return err
	}
	out, err := r.rehearsed(ctx, sandbox.TestStartOptions{
		Options: sandbox.Options{CommandLine: r.program(), Paths: r.j.Paths, StagingArea: r.place.Root, BindMounts: r.covers(), Extensions: r.extensions, BootTimeout: bootTimeout, Logger: r.log},
		Datadir: r.j.Staged.Path, Connect: r.o.Connect, DonorExecuted: r.after,
		Reported: r.staged.Reported, Replicated: r.staged.Replicated,
		AnyEngine: r.overridden("engines"), CheckSchema: r.hasAll, ReadOnlyByManager: r.managerCloses(ctx),
	})
	if err != nil {
		return err
	}
	if err := r.placeScattered(out.ExternalTablespaces, links); err != nil {
		return err
	}
	if r.j.Record.Trigger != state.TriggerBackup { // which stays in one directory
		if err := r.placeOutside(); err != nil {
			return err
		}
	}
	// The rehearsal wrote files of its own; they are the owner's already.
	if err := datadir.Sync(r.j.Staged.Path); err != nil {
		return err
	}
	r.log.Info("clone passed the test-start", "gtids_restored", out.GTIDsRestored, "events_disabled", out.Events)
	own := r.keptExtensions(out)
	if err := r.note(func(j *journal.Journal) {
		j.Executed, j.Persisted, j.Record.Extensions = out.Executed, out.Persisted, own
	}); err != nil {
		return err
	}
	if err := cmp.Or(r.reissues(r.j.Archived.GTIDs), r.reissues(r.j.Dataless.GTIDs)); err != nil || r.j.Record.IsDrill() {
		return err
	}
	if err := r.keepPassword(); err != nil {
		return err
	}
	return r.note(func(j *journal.Journal) { j.TestStartedAt = state.StampOf(time.Now()) })
}

// rehearsed rehearses, and compares the copy in between, where it is to be. The
// step's clock stands still for that: it ends when nothing goes on any more.
func (r *Rebuild) rehearsed(ctx context.Context, o sandbox.TestStartOptions) (sandbox.TestStartResult, error) {
	if !r.compares() {
		return r.o.Machine.TestStart(ctx, o)
	}
	id, back, err := r.as()
	if err != nil {
		return sandbox.TestStartResult{}, err
	}
	o.ReplicaServerID = id
	o.Compare = func(ctx context.Context, db *mysql.Server) error {
		r.clock.pause()
		defer r.clock.resume()
		ctx, stop := context.WithCancelCause(ctx)
		defer stop(nil)
		defer r.whileThereIsRoom(ctx, stop)() // it replicates, and keeps relay logs
		return r.compare(ctx, db)
	}
	out, err := r.o.Machine.TestStart(ctx, o)
	if err != nil {
		return out, err
	}
	return out, back()
}

// donorExecuted asks the donor what it has executed, for a while: one hiccup
// must not cost the copy.
func (r *Rebuild) donorExecuted(ctx context.Context) (set string, err error) {
	err = retry.Until(ctx, policy.GuardRetryTimeout, time.Second, func() (bool, error) {
		set, err = preflight.ExecutedAt(ctx, r.o.Peers, r.j.Record.Donor)
		return err == nil, err
	})
	return set, err
}

// A copy must have every schema, table, index and routine that the primary has.
// What the primary changes meanwhile says nothing against it, so only that
// counts which two looks at the primary found the same: one before the copy,
// whose transactions the donor had by then, and one after it, where the copy lacks something.

// lookFirst takes the first look, and gives a donor up that falls short before
// anything is copied from it.
func (r *Rebuild) lookFirst(ctx context.Context) error {
	primary := r.ownRole().Primary
	first, err := r.structure(ctx, primary)
	if errors.Is(err, model.ErrOlderRelease) {
		r.log.Warn("skipped the clone's schema check against the primary", "primary", primary, "error", err)
		return r.note(func(j *journal.Journal) {
			j.Record.SchemaCheck = &model.SchemaCheck{Primary: primary, Skipped: model.ErrOlderRelease.Error()}
		})
	}
	if err != nil {
		return endf(errCancelled, "list the primary's tables: %w", err)
	}
	r.first = &first
	return r.donorShort(ctx, primary, first)
}

// hasAll holds the rehearsed copy against the primary.
func (r *Rebuild) hasAll(ctx context.Context, db *mysql.Server) error {
	if r.first == nil {
		return nil // the primary's sidecar cannot say
	}
	primary := r.j.Primary
	copied, err := db.Structure(ctx)
	if err != nil {
		return err
	}
	later := *r.first
	if len(later.Missing(copied)) > 0 { // else it needs no primary, which may be away
		if later, err = r.structure(ctx, primary); err != nil {
			return endf(errCancelled, "list the primary's tables: %w", err)
		}
	}
	settled := r.first.Stable(later)
	missing := settled.Missing(copied)
	if len(missing) == 0 {
		return r.note(func(j *journal.Journal) {
			j.Record.SchemaCheck = &model.SchemaCheck{Primary: primary, Objects: len(settled.Hashes)}
		})
	}
	if err := r.donorShort(ctx, primary, later); err != nil {
		return err
	}
	return endf(errCancelled, "the clone lacks objects that both the primary and the donor have: %s; they may have been changed on the primary and then changed back", model.AbbreviateList(missing))
}

// donorShort blames a donor that lacks something of the primary's.
func (r *Rebuild) donorShort(ctx context.Context, primary string, first model.SchemaSnapshot) error {
	donor := r.j.Record.Donor
	if donor == primary {
		return nil
	}
	l := schemadiff.Comparison{
		Sets: r.sets(), Timeout: policy.GuardRetryTimeout + r.o.Policy().Donor.MaxLag,
		Primary:        func(ctx context.Context) (model.SchemaSnapshot, error) { return r.structure(ctx, primary) },
		PrimaryObjects: func(ctx context.Context) (model.SchemaSnapshot, error) { return r.structure(ctx, donor) },
		Observe: func(ctx context.Context) (state.Observation, error) {
			state, err := preflight.FetchPeerState(ctx, r.o.Peers, donor)
			return state.Observation, err
		},
	}
	missing, err := l.Missing(ctx, first)
	switch {
	case errors.Is(err, model.ErrOlderRelease):
		return nil // the copy itself tells
	case err != nil:
		return endf(errCancelled, "list the donor's tables: %w", err)
	case len(missing) > 0:
		return &donorError{fmt.Errorf("%s lacks objects that the primary has: %s", donor, model.AbbreviateList(missing)), false}
	}
	return nil
}

// sets counts GTID sets for this rebuild, also while its own server is dead.
func (r *Rebuild) sets() gtids.Arithmetic {
	if r.facts.Down != nil {
		return gtids.ViaPeer(r.o.Peers, r.ownRole().Primary)
	}
	return r.o.Server
}

// structure asks a node for its structure, again where it was only slow.
func (r *Rebuild) structure(ctx context.Context, node string) (out model.SchemaSnapshot, err error) {
	err = retry.Until(ctx, policy.GuardRetryTimeout, time.Second, func() (bool, error) {
		out, err = r.o.Peers.Structure(ctx, node)
		out = out.Without(r.o.PrimaryOnly)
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

// compares says that the copy is held against the primary.
func (r *Rebuild) compares() bool {
	return r.o.Checksum == ChecksumSample || r.o.Checksum == ChecksumFull
}

// comparable finds out before anything is copied whether a copy could be
// compared.
func (r *Rebuild) comparable(ctx context.Context, source mysql.SourceConfig) error {
	if !r.compares() {
		return nil
	}
	var err error
	switch {
	case len(source.Filters) > 0 || r.facts.Self.Source() != nil && r.facts.Self.Source().Filters != "":
		err = errors.New("a replica with replication filters cannot be compared with the primary: set verify.checksum to off")
	case r.j.Flavor == "mariadb" && len(r.j.ExternalTablespaces) > 0:
		err = errors.New("a clone with external tablespaces cannot replicate before the swap: set verify.checksum to off")
	case r.password.IsZero():
		err = errors.New("the replication password is unknown: set the account in mysql.replication")
	default:
		_, err = r.comparison(compare.Options{Timeout: policy.GuardRetryTimeout}).Tables(ctx)
	}
	if err != nil {
		return endf(errCancelled, "verify.checksum: %w", err)
	}
	return nil
}

// as gives the copy an identity of its own for as long as it is rehearsed: it
// replicates while the live server may still be connected to the same source,
// and a source has each of them once. The function returned takes it back.
func (r *Rebuild) as() (id uint32, back func() error, err error) {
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
	if r.j.Flavor == "mariadb" { // which has none
		return id, func() error { return nil }, nil
	}
	err = datadir.EditFile(r.j.Staged, autoCnf, func(b []byte) []byte {
		was = b
		return autoText(uuid)
	})
	if err == nil && was == nil {
		err = errors.New("cannot set server_uuid: the clone has no auto.cnf")
	}
	back = func() error {
		return datadir.EditFile(r.j.Staged, autoCnf, func([]byte) []byte { return was })
	}
	return id, back, err
}

// compare has the scanner hold the copy against the primary, and fails where they differ.
// Nobody can read the primary as of the copy's moment, so the copy replicates to each of its snapshots.
func (r *Rebuild) compare(ctx context.Context, db *mysql.Server) error {
	source, err := r.source()
	if err != nil {
		return err
	}
	source.Delay, source.AutoFailover = 0, false
	if err := db.ConfigureSource(ctx, source); err != nil {
		return err
	}
	of := scan.Copy{Server: db, Channel: source.Channel, Primary: r.j.Primary, Mode: r.o.Checksum, First: r.named, Replaces: !r.j.Record.IsDrill()}
	if r.o.Checksum == ChecksumSample {
		of.Sample = r.o.Sample
	}
	r.log.Info("checksum comparison started", "mode", of.Mode, "with", of.Primary)
	began := time.Now()
	out, err := r.o.CompareCopy(ctx, of)
	err = cmp.Or(err, r.note(func(j *journal.Journal) { j.Record.Checksum = &out }))
	if _, is := errors.AsType[*scan.DiffersError](err); is {
		return &donorError{fmt.Errorf("the clone from %s %w", r.j.Record.Donor, err), false}
	}
	if _, is := errors.AsType[*compare.InconclusiveError](err); is { // nothing is said against the data
		return endf(errCancelled, "verify.checksum: %w", err)
	}
	if err == nil {
		r.log.Info("clone verified by checksum", "tables", out.Tables, "chunks", out.Chunks, "rows", out.Rows, "left_out", out.SkippedCount,
			"seconds", time.Since(began).Seconds(), "position", out.Position)
	}
	return err
}

// named says that the fault's message names a table, as of errors 1032 and
// 1062: "Could not execute Write_rows event on table shop.orders; …".
func (r *Rebuild) named(t model.TableName) bool {
	src := r.facts.Self.Source()
	return src != nil && strings.Contains(src.Applier.Message, " on table "+t.String()+";")
}
