package scan

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/rows/compare"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// maxNamed is how many tables history names.
const maxNamed = 20

// keepFor bounds what a heal waits for.
const keepFor = 3 * time.Minute

// ExtraRowsOptions is what Keep must know of a rebuild.
type ExtraRowsOptions struct {
	Rebuild, Primary string
	ServerReachable  bool // the server does
	// CheckSpace is asked before so many bytes are written in all; an error ends it.
	CheckSpace func(bytes int64) error
}

// SaveExtraRows writes down the rows that comparisons have found on this replica and not at the primary,
// before a rebuild copies over them; nil where there are none. Of a server that does not answer
// they are those that were written down when they were found. What cannot be read is said, and
// holds up no heal.
// Those of tables that are not compared, as by verify.exclude, stay in the old datadir alone.
func (s *Scanner) SaveExtraRows(ctx context.Context, o ExtraRowsOptions) (*model.ExtraRows, error) {
	var differ []difference
	s.mu.Lock()
	if s.is.DataID == s.o.DataID() {
		for _, d := range s.is.Differences {
			if d.Extra > 0 || d.Truncated || d.CheckedAt.IsZero() {
				differ = append(differ, *d)
			}
		}
	}
	s.mu.Unlock()
	if len(differ) == 0 {
		return nil, nil //nolint:nilnil // there are none
	}
	place, err := s.place()
	if err != nil {
		return nil, err
	}
	limited, end := context.WithTimeoutCause(ctx, keepFor, fmt.Errorf("read timed out after %s", keepFor))
	defer end()
	k := extraRowsWriter{s: s, place: place, o: o}
	for i := range differ {
		d, before := &differ[i], k.out.Rows
		if o.ServerReachable {
			err = k.read(limited, d)
		} else {
			err = k.copyFound(d)
		}
		if err != nil && k.out.UnsavedReason == "" {
			k.out.UnsavedReason = d.TableName.String() + ": " + errors.Join(err, context.Cause(limited)).Error()
		}
		if k.out.Rows > before && len(k.out.Tables) < maxNamed {
			k.out.Tables = append(k.out.Tables, d.TableName.String())
		}
	}
	if err := errors.Join(k.close(), context.Cause(ctx)); err != nil || k.out.Rows == 0 && k.out.UnsavedReason == "" {
		return nil, err
	}
	return &k.out, nil
}

// extraRowsWriter writes one file.
type extraRowsWriter struct {
	s     *Scanner
	place datadir.StagingArea
	o     ExtraRowsOptions
	file  *os.File
	bytes int64
	out   model.ExtraRows
}

// read asks the primary which rows of the ranges it has by now, whatever the replica has applied.
// What it has behind the last row here is none of them.
func (k *extraRowsWriter) read(ctx context.Context, d *difference) error {
	names, newer, err := k.s.o.Server.FindTrackedTables(ctx, d.traced())
	for _, name := range append(names, newer...) {
		if err == nil {
			err = k.table(ctx, d, name)
		}
	}
	return err
}

// table is the one that has the rows now.
func (k *extraRowsWriter) table(ctx context.Context, d *difference, name model.TableName) error {
	last, err := k.s.o.Server.LastKey(ctx, name)
	if err != nil || last == nil {
		return err
	}
	ranges := slices.Clone(d.Ranges)
	if d.Truncated || name != d.TableName {
		ranges = []model.TableRange{{TableName: name}}
	}
	for i := range ranges {
		if ranges[i].Upto == nil {
			ranges[i].Upto = last
		}
	}
	o := k.s.comparing(k.s.o.Settings(), k.o.Primary, compare.Options{AllowAhead: true, Checksums: k.s.o.Server.ChecksumChunks, SyncTo: func(context.Context, string) error { return nil }})
	o.Lags = func() map[string]float64 { return nil } // this node's own would never end
	c := compare.New(o)
	found, _, err := c.CompareInChunks(ctx, ranges, 200)
	if err != nil {
		return err
	}
	parted := false
	for left := compare.Ranges(found); len(left) > 0; {
		batch, err := c.Fetch(ctx, left)
		if errors.Is(err, model.ErrChunkTooLarge) && !parted {
			fine, _, err := c.CompareInChunks(ctx, left[:1], 1)
			if err != nil {
				return err
			}
			left, parted = slices.Concat(compare.Ranges(fine), left[1:]), true
			continue
		}
		if err != nil {
			return err
		}
		if batch.RangesDone == 0 || batch.RangesDone > len(left) {
			return fmt.Errorf("the primary returned results for %d ranges, but %d were requested", batch.RangesDone, len(left))
		}
		if err := k.s.o.Server.DumpExtraRows(ctx, batch.Chunks, k.write); err != nil {
			return err
		}
		left, parted = left[batch.RangesDone:], false
	}
	return nil
}

// copyFound takes over what was written down when the rows were found.
func (k *extraRowsWriter) copyFound(d *difference) error {
	if d.Listed > 0 {
		text, err := k.place.ReadDifferingRows(d.File)
		if err == nil {
			err = k.write(d.Listed, text)
		}
		if err != nil {
			return err
		}
	}
	if d.Listed < d.Extra || d.Truncated || d.CheckedAt.IsZero() {
		return errors.New("mysqld is unreachable")
	}
	return nil
}

// roomFor is how many bytes are written before it is asked for room again.
const roomFor = 16 << 20

func (k *extraRowsWriter) write(rows int, text string) (err error) {
	if k.file == nil {
		if k.file, err = k.place.CreateExtraRows(k.o.Rebuild); err != nil {
			return err
		}
		k.out.File = k.file.Name()
		text = mysql.ExtraRowsHeader + text
	}
	if after := k.bytes + int64(len(text)); k.bytes == 0 || after/roomFor > k.bytes/roomFor {
		if err := k.o.CheckSpace(max(after, roomFor)); err != nil {
			return err
		}
	}
	k.bytes += int64(len(text))
	k.out.Rows += rows
	_, err = k.file.WriteString(text)
	return err
}

func (k *extraRowsWriter) close() error {
	if k.file == nil {
		return nil
	}
	return errors.Join(k.file.Sync(), k.file.Close())
}
