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

	"resilver/healing/compare"
	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/scan"
	"resilver/watchdog"
	"resilver/watchdog/replica"
)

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
func (r *Rebuild) comparable(ctx context.Context, source replica.SourceConfig) error {
	if !r.compares() {
		return nil
	}
	var err error
	switch {
	case len(source.Filters) > 0 || r.facts.Self.Source() != nil && r.facts.Self.Source().Filters != "":
		err = errors.New("a replica with replication filters does not hold what the primary does: set verify.checksum to off")
	case r.j.Flavor == "mariadb" && len(r.j.Scattered) > 0:
		err = errors.New("a copy with tablespaces at paths of their own must not replicate before it is in its place: set verify.checksum to off")
	case r.password.IsZero():
		err = errors.New("the source's password is not known: name the account in mysql.replication")
	default:
		_, err = r.comparison(compare.Options{Patience: watchdog.Patience}).Tables(ctx)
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
		err = errors.New("the copy has no auto.cnf to write a server_uuid to")
	}
	back = func() error {
		return datadir.EditFile(r.j.Staged, autoCnf, func([]byte) []byte { return was })
	}
	return id, back, err
}

// compare has the scanner hold the copy against the primary, and fails where they differ.
func (r *Rebuild) compare(ctx context.Context, db *replica.Server) error {
	source, err := r.source()
	if err != nil {
		return err
	}
	source.Delay, source.AutoFailover = 0, false
	if err := db.PrepareToFollow(ctx, source); err != nil {
		return err
	}
	of := scan.Copy{Server: db, Channel: source.Channel, Primary: r.j.Primary, Mode: r.o.Checksum, First: r.named, Replaces: !r.j.Record.Drill()}
	if r.o.Checksum == ChecksumSample {
		of.Sample = r.o.Sample
	}
	r.log.Info("comparison begins", "mode", of.Mode, "with", of.Primary)
	began := time.Now()
	out, err := r.o.CompareCopy(ctx, of)
	err = cmp.Or(err, r.note(func(j *journal.Journal) { j.Record.Compared = &out }))
	if _, is := errors.AsType[*scan.DiffersError](err); is {
		return &donorError{fmt.Errorf("the copy from %s %w", r.j.Record.Donor, err), false}
	}
	if _, is := errors.AsType[*compare.UntoldError](err); is { // nothing is said against the data
		return endf(errCancelled, "verify.checksum: %w", err)
	}
	if err == nil {
		r.log.Info("copy compared", "tables", out.Tables, "chunks", out.Chunks, "rows", out.Rows, "left_out", out.Omitted,
			"seconds", time.Since(began).Seconds(), "position", out.Position)
	}
	return err
}

// named says that the fault's message names a table, as of errors 1032 and
// 1062: "Could not execute Write_rows event on table shop.orders; …".
func (r *Rebuild) named(t watchdog.TableName) bool {
	src := r.facts.Self.Source()
	return src != nil && strings.Contains(src.Applier.Message, " on table "+t.String()+";")
}
