package rebuild

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"
	"uuid"

	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rows/compare"
	"resilver/healing/rows/scan"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
)

// Values of verify.checksum.
const (
	ChecksumOff    = "off"
	ChecksumSample = "sample" // the table on which replication failed, and some chunks of the others
	ChecksumFull   = "full"
)

func (r *Rebuild) checksumEnabled() bool {
	return r.opts.Checksum == ChecksumSample || r.opts.Checksum == ChecksumFull
}

// checkComparable returns an error that cancels the rebuild if the configuration key verify.checksum requires comparing
// the clone with the primary, but that comparison would be impossible. It runs before cloning.
func (r *Rebuild) checkComparable(ctx context.Context, source mysql.SourceConfig) error {
	if !r.checksumEnabled() {
		return nil
	}

	channel := r.facts.Self.Source()
	filtered := len(source.Filters) > 0 || (channel != nil && channel.Filters != "")

	var err error
	switch {
	case filtered:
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

// assignTemporaryIdentity returns a random server_id for the clone's temporary mysqld, and on MySQL writes a random
// server_uuid into the clone. The clone will replicate while the live server may be connected to the same source, and a
// source accepts each identity only once. restore puts the clone's previous server_uuid back.
func (r *Rebuild) assignTemporaryIdentity() (serverID uint32, restore func() error, err error) {
	for serverID == 0 || serverID == r.facts.Self.ServerID {
		var b [4]byte
		if _, err := rand.Read(b[:]); err != nil {
			return 0, nil, err
		}
		serverID = binary.BigEndian.Uint32(b[:]) | 1<<31 // above the range that people usually assign
	}

	var original []byte
	if r.journal.Flavor == "mariadb" { // MariaDB has no server_uuid
		return serverID, func() error { return nil }, nil
	}

	err = datadir.EditFile(r.journal.Staged, autoCnf, func(b []byte) []byte {
		original = b
		return autoCnfContents(uuid.NewV4().String())
	})
	if err == nil && original == nil {
		err = errors.New("cannot set server_uuid: the clone has no auto.cnf")
	}

	restore = func() error {
		return datadir.EditFile(r.journal.Staged, autoCnf, func([]byte) []byte { return original })
	}
	return serverID, restore, err
}

// checksumClone compares the rows of the clone, which runs as the temporary mysqld db, with the primary's, and fails if
// they differ. The primary's rows cannot be read as they were at the time of cloning. The clone therefore replicates up
// to each snapshot that the primary checksums.
func (r *Rebuild) checksumClone(ctx context.Context, db *mysql.Server) error {
	source, err := r.sourceWithPassword()
	if err != nil {
		return err
	}
	source.Delay = 0
	source.AutoFailover = false
	if err := db.ConfigureSource(ctx, source); err != nil {
		return err
	}

	clone := scan.Clone{
		Server:   db,
		Channel:  source.Channel,
		Primary:  r.journal.Primary,
		Mode:     r.opts.Checksum,
		First:    r.namedInApplierError,
		Replaces: r.kind().ChangesServer(),
	}
	if r.opts.Checksum == ChecksumSample {
		clone.Sample = r.opts.Sample
	}

	r.log.Info("checksum comparison started", "mode", clone.Mode, "with", clone.Primary)
	started := time.Now()
	summary, err := r.opts.CompareCopy(ctx, clone)
	journalErr := r.updateJournal(func(j *journal.Journal) { j.Record.Checksum = &summary })

	if _, differs := errors.AsType[*scan.DiffersError](err); differs {
		return &donorError{err: fmt.Errorf("the clone from %s %w", r.journal.Record.Donor, err)}
	}
	if _, inconclusive := errors.AsType[*compare.InconclusiveError](err); inconclusive {
		return outcomef(errCancelled, "verify.checksum: %w", err) // no evidence that the data is wrong
	}
	if err != nil {
		return err
	}
	if journalErr != nil {
		return journalErr
	}

	r.log.Info("clone verified by checksum", "tables", summary.Tables, "chunks", summary.Chunks, "rows", summary.Rows,
		"left_out", summary.SkippedCount, "seconds", time.Since(started).Seconds(), "position", summary.Position)
	return nil
}

// namedInApplierError reports whether the SQL thread's error names the table, as errors 1032 and 1062 do:
// "Could not execute Write_rows event on table shop.orders; …".
func (r *Rebuild) namedInApplierError(table model.TableName) bool {
	src := r.facts.Self.Source()
	return src != nil && strings.Contains(src.Applier.Message, " on table "+table.String()+";")
}
