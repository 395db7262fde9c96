package rebuild

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"time"

	"resilver/healing/compare"
	"resilver/healing/datadir"
	"resilver/healing/journal"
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
		_, err = r.comparison(r.ownRole().Primary, compare.Options{Patience: watchdog.Patience}).Tables(ctx)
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

// comparison is with the primary, which is asked under the lease.
func (r *Rebuild) comparison(primary string, o compare.Options) *compare.Comparison {
	o.Primary = primary
	o.Ask = func(ctx context.Context, order watchdog.ChecksumOrder) (watchdog.Checksums, error) {
		order.ClusterID, order.Token = r.j.ClusterID, r.j.Token
		return r.o.Checksums(ctx, primary, order)
	}
	o.Exclude, o.MaxLag, o.Logger = r.o.Exclude, r.o.MaxLag, r.log
	if o.Lags == nil {
		o.Lags = r.lags
	}
	return compare.New(o)
}

// untold cancels the rebuild where the data could not be compared: nothing is said
// against them.
func untold(err error) error {
	if _, is := errors.AsType[*compare.UntoldError](err); is {
		return endf(errCancelled, "verify.checksum: %w", err)
	}
	return err
}

// compare has the copy follow the primary, and fails where they differ.
func (r *Rebuild) compare(ctx context.Context, db *replica.Server) error {
	source, err := r.presentSource(ctx)
	if err != nil {
		return err
	}
	primary, err := r.primaryInTime(ctx)
	if err != nil {
		return err
	}
	source.Delay, source.AutoFailover = 0, false
	if err := db.PrepareToFollow(ctx, source); err != nil {
		return err
	}
	node := primary.Report.Node
	var c *compare.Comparison
	c = r.comparison(node, compare.Options{
		Mode: r.o.Checksum,
		Follow: func(ctx context.Context, position string) error {
			return db.FollowTo(ctx, source.Channel, position, r.o.VerifyStall)
		},
		Sums:     db.Sums,
		Patience: r.o.VerifyStall,
		Differ: func(ctx context.Context, found []compare.Difference) error {
			left, _, err := c.Pinpoint(ctx, found) // nobody writes to the copy
			if err == nil && len(left) > 0 {
				err = r.differs(node, left)
			}
			return err
		},
	})
	r.log.Info("comparison begins", "mode", r.o.Checksum, "with", node)
	began := time.Now()
	err = r.compareTables(ctx, c)
	out := c.Compared()
	if note := r.note(func(j *journal.Journal) { j.Record.Compared = &out }); err == nil {
		err = note
	}
	if err != nil {
		return untold(err)
	}
	r.log.Info("copy compared", "tables", out.Tables, "chunks", out.Chunks, "rows", out.Rows, "left_out", out.Omitted,
		"seconds", time.Since(began).Seconds(), "position", out.Position)
	return nil
}

func (r *Rebuild) compareTables(ctx context.Context, c *compare.Comparison) error {
	all, err := c.Tables(ctx)
	if err != nil {
		return err
	}
	if r.o.Checksum == ChecksumSample {
		return r.sample(ctx, c, all)
	}
	return full(ctx, c, all)
}

// full goes through all tables, and then through those made meanwhile.
func full(ctx context.Context, c *compare.Comparison, tables []watchdog.TableSize) error {
	const times = 3
	done := map[watchdog.TableName]bool{}
	for range times {
		var walks []watchdog.Walk
		for _, t := range tables {
			if !done[t.TableName] {
				walks = append(walks, watchdog.Walk{TableName: t.TableName})
				done[t.TableName] = true
			}
		}
		if len(walks) == 0 {
			return nil
		}
		if err := c.Through(ctx, walks, time.Time{}); err != nil {
			return err
		}
		var err error
		if tables, err = c.Tables(ctx); err != nil {
			return err
		}
	}
	return nil
}
