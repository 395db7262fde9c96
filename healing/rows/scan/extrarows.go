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

// maxNamedTables is how many tables history names.
const maxNamedTables = 20

// saveExtraRowsTimeout bounds what a heal waits for.
const saveExtraRowsTimeout = 3 * time.Minute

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
	if s.stored.DataID == s.opts.DataID() {
		for _, d := range s.stored.Differences {
			if d.Extra > 0 || d.Truncated || d.CheckedAt.IsZero() {
				differ = append(differ, *d)
			}
		}
	}
	s.mu.Unlock()
	if len(differ) == 0 {
		return nil, nil //nolint:nilnil // there are none
	}
	place, err := s.stagingArea()
	if err != nil {
		return nil, err
	}
	limited, end := context.WithTimeoutCause(ctx, saveExtraRowsTimeout, fmt.Errorf("read timed out after %s", saveExtraRowsTimeout))
	defer end()
	k := extraRowsWriter{scanner: s, area: place, opts: o}
	for i := range differ {
		d, before := &differ[i], k.result.Rows
		if o.ServerReachable {
			err = k.saveFromServer(limited, d)
		} else {
			err = k.saveFromDiffFile(d)
		}
		if err != nil && k.result.UnsavedReason == "" {
			k.result.UnsavedReason = d.TableName.String() + ": " + errors.Join(err, context.Cause(limited)).Error()
		}
		if k.result.Rows > before && len(k.result.Tables) < maxNamedTables {
			k.result.Tables = append(k.result.Tables, d.TableName.String())
		}
	}
	if err := errors.Join(k.close(), context.Cause(ctx)); err != nil || k.result.Rows == 0 && k.result.UnsavedReason == "" {
		return nil, err
	}
	return &k.result, nil
}

// extraRowsWriter writes one file.
type extraRowsWriter struct {
	scanner *Scanner
	area    datadir.StagingArea
	opts    ExtraRowsOptions
	file    *os.File
	bytes   int64
	result  model.ExtraRows
}

// saveFromServer asks the primary which rows of the ranges it has by now, whatever the replica has applied.
// What it has behind the last row here is none of them.
func (k *extraRowsWriter) saveFromServer(ctx context.Context, d *difference) error {
	names, newer, err := k.scanner.opts.Server.FindTrackedTables(ctx, d.trackedTables())
	for _, name := range append(names, newer...) {
		if err == nil {
			err = k.saveTable(ctx, d, name)
		}
	}
	return err
}

// saveTable is the one that has the rows now.
func (k *extraRowsWriter) saveTable(ctx context.Context, d *difference, name model.TableName) error {
	last, err := k.scanner.opts.Server.LastKey(ctx, name)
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
	o := k.scanner.compareOptions(k.scanner.opts.Settings(), k.opts.Primary, compare.Options{AllowAhead: true, Checksums: k.scanner.opts.Server.ChecksumChunks, SyncTo: func(context.Context, string) error { return nil }})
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
		if err := k.scanner.opts.Server.DumpExtraRows(ctx, batch.Chunks, k.write); err != nil {
			return err
		}
		left, parted = left[batch.RangesDone:], false
	}
	return nil
}

// saveFromDiffFile takes over what was written down when the rows were found.
func (k *extraRowsWriter) saveFromDiffFile(d *difference) error {
	if d.Listed > 0 {
		text, err := k.area.ReadDifferingRows(d.File)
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

// spaceCheckBytes is how many bytes are written before it is asked for room again.
const spaceCheckBytes = 16 << 20

func (k *extraRowsWriter) write(rows int, text string) (err error) {
	if k.file == nil {
		if k.file, err = k.area.CreateExtraRows(k.opts.Rebuild); err != nil {
			return err
		}
		k.result.File = k.file.Name()
		text = mysql.ExtraRowsHeader + text
	}
	if after := k.bytes + int64(len(text)); k.bytes == 0 || after/spaceCheckBytes > k.bytes/spaceCheckBytes {
		if err := k.opts.CheckSpace(max(after, spaceCheckBytes)); err != nil {
			return err
		}
	}
	k.bytes += int64(len(text))
	k.result.Rows += rows
	_, err = k.file.WriteString(text)
	return err
}

func (k *extraRowsWriter) close() error {
	if k.file == nil {
		return nil
	}
	return errors.Join(k.file.Sync(), k.file.Close())
}
