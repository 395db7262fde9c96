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

// Keeping is what Keep must know of a rebuild.
type Keeping struct {
	Rebuild, Primary string
	Answers          bool // the server does
	// Room is asked before so many bytes are written in all; an error ends it.
	Room func(bytes int64) error
}

// Keep writes down the rows that comparisons have found on this replica and not at the primary,
// before a rebuild copies over them; nil where there are none. Of a server that does not answer
// they are those that were written down when they were found. What cannot be read is said, and
// holds up no heal.
// Those of tables that are not compared, as by verify.exclude, stay in the old datadir alone.
func (s *Scanner) Keep(ctx context.Context, o Keeping) (*model.OnlyHere, error) {
	var differ []difference
	s.mu.Lock()
	if s.is.Data == s.o.Data() {
		for _, d := range s.is.Differ {
			if d.Surplus > 0 || d.More || d.Looked.IsZero() {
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
	k := keeper{s: s, place: place, o: o}
	for i := range differ {
		d, before := &differ[i], k.out.Rows
		if o.Answers {
			err = k.read(limited, d)
		} else {
			err = k.copyFound(d)
		}
		if err != nil && k.out.Unread == "" {
			k.out.Unread = d.TableName.String() + ": " + errors.Join(err, context.Cause(limited)).Error()
		}
		if k.out.Rows > before && len(k.out.Tables) < maxNamed {
			k.out.Tables = append(k.out.Tables, d.TableName.String())
		}
	}
	if err := errors.Join(k.close(), context.Cause(ctx)); err != nil || k.out.Rows == 0 && k.out.Unread == "" {
		return nil, err
	}
	return &k.out, nil
}

// keeper writes one file.
type keeper struct {
	s     *Scanner
	place datadir.Place
	o     Keeping
	file  *os.File
	bytes int64
	out   model.OnlyHere
}

// read asks the primary which rows of the ranges it has by now, whatever the replica has applied.
// What it has behind the last row here is none of them.
func (k *keeper) read(ctx context.Context, d *difference) error {
	names, newer, err := k.s.o.Server.Find(ctx, d.traced())
	for _, name := range append(names, newer...) {
		if err == nil {
			err = k.table(ctx, d, name)
		}
	}
	return err
}

// table is the one that has the rows now.
func (k *keeper) table(ctx context.Context, d *difference, name model.TableName) error {
	last, err := k.s.o.Server.LastKey(ctx, name)
	if err != nil || last == nil {
		return err
	}
	ranges := slices.Clone(d.Ranges)
	if d.More || name != d.TableName {
		ranges = []model.Walk{{TableName: name}}
	}
	for i := range ranges {
		if ranges[i].Upto == nil {
			ranges[i].Upto = last
		}
	}
	o := k.s.comparing(k.s.o.Settings(), k.o.Primary, compare.Options{Later: true, Sums: k.s.o.Server.Sums, Follow: func(context.Context, string) error { return nil }})
	o.Lags = func() map[string]float64 { return nil } // this node's own would never end
	c := compare.New(o)
	found, _, err := c.Parts(ctx, ranges, 200)
	if err != nil {
		return err
	}
	parted := false
	for left := compare.Walks(found); len(left) > 0; {
		batch, err := c.Fetch(ctx, left)
		if errors.Is(err, model.ErrTooLarge) && !parted {
			fine, _, err := c.Parts(ctx, left[:1], 1)
			if err != nil {
				return err
			}
			left, parted = slices.Concat(compare.Walks(fine), left[1:]), true
			continue
		}
		if err != nil {
			return err
		}
		if batch.Ended == 0 || batch.Ended > len(left) {
			return fmt.Errorf("the primary returned results for %d ranges, but %d were requested", batch.Ended, len(left))
		}
		if err := k.s.o.Server.OnlyHere(ctx, batch.Chunks, k.write); err != nil {
			return err
		}
		left, parted = left[batch.Ended:], false
	}
	return nil
}

// copyFound takes over what was written down when the rows were found.
func (k *keeper) copyFound(d *difference) error {
	if d.Listed > 0 {
		text, err := k.place.ReadDiffering(d.File)
		if err == nil {
			err = k.write(d.Listed, text)
		}
		if err != nil {
			return err
		}
	}
	if d.Listed < d.Surplus || d.More || d.Looked.IsZero() {
		return errors.New("mysqld is unreachable")
	}
	return nil
}

// roomFor is how many bytes are written before it is asked for room again.
const roomFor = 16 << 20

func (k *keeper) write(rows int, text string) (err error) {
	if k.file == nil {
		if k.file, err = k.place.OnlyHere(k.o.Rebuild); err != nil {
			return err
		}
		k.out.File = k.file.Name()
		text = mysql.OnlyHereHead + text
	}
	if after := k.bytes + int64(len(text)); k.bytes == 0 || after/roomFor > k.bytes/roomFor {
		if err := k.o.Room(max(after, roomFor)); err != nil {
			return err
		}
	}
	k.bytes += int64(len(text))
	k.out.Rows += rows
	_, err = k.file.WriteString(text)
	return err
}

func (k *keeper) close() error {
	if k.file == nil {
		return nil
	}
	return errors.Join(k.file.Sync(), k.file.Close())
}
