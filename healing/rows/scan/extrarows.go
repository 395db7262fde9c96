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

// maxNamedTables is the most table names in a history record.
const maxNamedTables = 20

// saveExtraRowsTimeout limits how long saving extra rows may delay a rebuild.
const saveExtraRowsTimeout = 3 * time.Minute

// ExtraRowsOptions describes the rebuild for which [Scanner.SaveExtraRows] is called.
type ExtraRowsOptions struct {
	Rebuild         string
	Primary         string
	ServerReachable bool
	// CheckSpace is called before the file grows to the given size. An error stops the writing.
	CheckSpace func(bytes int64) error
}

// SaveExtraRows writes the rows that scans have found only on this replica (extra rows) to a file, before a rebuild
// replaces them. It returns nil if there are none. For an unreachable server, it uses the rows that were saved when
// they were found.
//
// Rows that cannot be read are reported in the result, and do not block the rebuild. Extra rows in tables that are not
// scanned remain only in the old datadir. That includes the tables that the configuration key verify.exclude matches.
func (s *Scanner) SaveExtraRows(ctx context.Context, opts ExtraRowsOptions) (*model.ExtraRows, error) {
	differences := s.differencesWithExtraRows()
	if len(differences) == 0 {
		return nil, nil //nolint:nilnil // there are none
	}
	area, err := s.stagingArea()
	if err != nil {
		return nil, err
	}

	readCtx, cancel := context.WithTimeoutCause(ctx, saveExtraRowsTimeout, fmt.Errorf("read timed out after %s", saveExtraRowsTimeout))
	defer cancel()

	w := extraRowsWriter{scanner: s, area: area, opts: opts}
	for i := range differences {
		d := &differences[i]
		rowsBefore := w.result.Rows
		if opts.ServerReachable {
			err = w.saveFromServer(readCtx, d)
		} else {
			err = w.saveFromDiffFile(d)
		}

		if err != nil && w.result.UnsavedReason == "" {
			w.result.UnsavedReason = d.TableName.String() + ": " + errors.Join(err, context.Cause(readCtx)).Error()
		}
		if w.result.Rows > rowsBefore && len(w.result.Tables) < maxNamedTables {
			w.result.Tables = append(w.result.Tables, d.TableName.String())
		}
	}

	err = errors.Join(w.close(), context.Cause(ctx))
	if err != nil || w.result.Rows == 0 && w.result.UnsavedReason == "" {
		return nil, err
	}
	return &w.result, nil
}

// differencesWithExtraRows returns a copy of the difference record of each table in which this replica has, or may
// have, rows that the primary lacks.
func (s *Scanner) differencesWithExtraRows() (found []difference) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.stored.DataID != s.opts.DataID() {
		return nil
	}
	for _, d := range s.stored.Differences {
		if d.Extra > 0 || d.Truncated || d.CheckedAt.IsZero() {
			found = append(found, *d)
		}
	}
	return found
}

// extraRowsWriter writes the extra rows of all tables to one file.
type extraRowsWriter struct {
	scanner *Scanner
	area    datadir.StagingArea
	opts    ExtraRowsOptions
	file    *os.File
	bytes   int64
	result  model.ExtraRows
}

// saveFromServer saves the rows of d's table that only this replica has, by reading them from the running server. The
// table may have been renamed or rebuilt since the scan, so it reads every table that may contain the rows now.
func (w *extraRowsWriter) saveFromServer(ctx context.Context, d *difference) error {
	names, newer, err := w.scanner.opts.Server.FindTrackedTables(ctx, d.trackedTables())
	if err != nil {
		return err
	}

	for _, name := range append(names, newer...) {
		if err := w.saveTable(ctx, d, name); err != nil {
			return err
		}
	}
	return nil
}

// saveTable writes to w's file the local rows of the named table that the primary does not have now. It searches the
// key ranges in d.Ranges. It searches the whole table instead if that list is truncated, or was recorded under another
// table name. It does not wait for this replica to catch up.
func (w *extraRowsWriter) saveTable(ctx context.Context, d *difference, name model.TableName) error {
	server := w.scanner.opts.Server
	lastKey, err := server.LastKey(ctx, name)
	if err != nil || lastKey == nil {
		return err
	}

	ranges := slices.Clone(d.Ranges)
	if d.Truncated || name != d.TableName {
		ranges = []model.TableRange{{TableName: name}}
	}
	for i := range ranges {
		if ranges[i].Upto == nil {
			ranges[i].Upto = lastKey // the primary's later rows do not matter
		}
	}

	opts := w.scanner.compareOptions(w.scanner.opts.Settings(), w.opts.Primary, compare.Options{
		AllowAhead: true,
		Checksums:  server.ChecksumChunks,
		SyncTo:     func(context.Context, string) error { return nil },
	})
	opts.Lags = func() map[string]float64 { return nil } // this node is broken, so its own lag would never shrink
	c := compare.New(opts)

	found, _, err := c.CompareInChunks(ctx, ranges, 200)
	if err != nil {
		return err
	}
	return w.saveRanges(ctx, c, compare.Ranges(found))
}

// saveRanges fetches the primary's rows in the ranges, and saves the local rows that are not among them.
func (w *extraRowsWriter) saveRanges(ctx context.Context, c *compare.Comparison, ranges []model.TableRange) error {
	justSplit := false
	for len(ranges) > 0 {
		batch, err := c.Fetch(ctx, ranges)
		if errors.Is(err, model.ErrChunkTooLarge) && !justSplit {
			if ranges, err = splitFirstRange(ctx, c, ranges); err != nil {
				return err
			}
			justSplit = true
			continue
		}
		if err != nil {
			return err
		}
		if err := checkRangesDone(batch, ranges); err != nil {
			return err
		}

		if err := w.scanner.opts.Server.DumpExtraRows(ctx, batch.Chunks, w.write); err != nil {
			return err
		}
		ranges = ranges[batch.RangesDone:]
		justSplit = false
	}
	return nil
}

// saveFromDiffFile saves the rows of a table that only this replica has, without querying mysqld, which is unreachable.
// It copies the statements that the scan wrote to d.File when it found the rows. After copying, it returns an error if
// the statements may not cover all such rows.
func (w *extraRowsWriter) saveFromDiffFile(d *difference) error {
	if d.Listed > 0 {
		statements, err := w.area.ReadDifferingRows(d.File)
		if err != nil {
			return err
		}
		if err := w.write(d.Listed, statements); err != nil {
			return err
		}
	}

	if d.Listed < d.Extra || d.Truncated || d.CheckedAt.IsZero() {
		return errors.New("mysqld is unreachable")
	}
	return nil
}

// spaceCheckBytes is how much is written between two checks of the free space.
const spaceCheckBytes = 16 << 20

// write appends statements to w's file, and adds rows, the number of rows in them, to w.result.Rows. The first call
// creates the file. It checks the free disk space before the first write, and again every spaceCheckBytes.
func (w *extraRowsWriter) write(rows int, statements string) (err error) {
	if w.file == nil {
		if w.file, err = w.area.CreateExtraRows(w.opts.Rebuild); err != nil {
			return err
		}
		w.result.File = w.file.Name()
		statements = mysql.ExtraRowsHeader + statements
	}

	newSize := w.bytes + int64(len(statements))
	if w.bytes == 0 || newSize/spaceCheckBytes > w.bytes/spaceCheckBytes {
		if err := w.opts.CheckSpace(max(newSize, spaceCheckBytes)); err != nil {
			return err
		}
	}

	w.bytes = newSize
	w.result.Rows += rows
	_, err = w.file.WriteString(statements)
	return err
}

func (w *extraRowsWriter) close() error {
	if w.file == nil {
		return nil
	}
	return errors.Join(w.file.Sync(), w.file.Close())
}
