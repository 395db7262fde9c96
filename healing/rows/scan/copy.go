package scan

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"resilver/healing/rows/compare"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// Copy is a private server on a copy, which is to be compared before it serves. Nobody writes to it, and
// it follows the primary to each position exactly.
type Copy struct {
	Server  *mysql.Server // prepared to follow
	Channel string
	Primary string
	Mode    string // as history has it
	// Sample is for how long single chunks are looked into, beside the tables that come First; 0: all
	// rows are compared.
	Sample time.Duration
	First  func(model.TableName) bool
	// Replaces says that it takes the place of this node's server, whose lag holds up nothing then.
	Replaces bool
}

// CompareCopy holds a copy's rows against the primary's. It ends at the first that differ, with a
// *DiffersError; nothing is noted or repaired, and the primary gets no rests beyond a comparison's own.
func (s *Scanner) CompareCopy(ctx context.Context, of Copy) (model.ChecksumSummary, error) {
	set := s.opts.Settings()
	var c *compare.Comparison
	o := s.compareOptions(set, of.Primary, compare.Options{
		Exclude: set.Exclude, Checksums: of.Server.ChecksumChunks,
		SyncTo: func(ctx context.Context, position string) error {
			return of.Server.ReplicateUntil(ctx, of.Channel, position, set.StallTimeout)
		},
		OnDifference: func(ctx context.Context, found []compare.Difference) error {
			sure, _, err := c.Pinpoint(ctx, found)
			if err == nil && len(sure) > 0 {
				err = &DiffersError{of.Primary, sure}
			}
			return err
		},
	})
	if o.Mode, o.Timeout = of.Mode, set.StallTimeout; of.Replaces {
		o.Lags = func() map[string]float64 { return s.opts.Cluster.View().Lags(s.opts.Node, s.opts.MaxReportAge) }
	}
	c = compare.New(o)
	tables, err := c.Tables(ctx)
	if err == nil && of.Sample > 0 {
		err = of.compareSample(ctx, c, tables)
	} else if err == nil {
		err = compareAllTables(ctx, c, tables)
	}
	return c.Compared(), err
}

// compareAllTables goes through all tables, and then through those made meanwhile.
func compareAllTables(ctx context.Context, c *compare.Comparison, tables []model.TableSize) error {
	const times = 3
	done := map[model.TableName]bool{}
	for range times {
		var walks []model.TableRange
		for _, t := range tables {
			if !done[t.TableName] {
				walks = append(walks, model.TableRange{TableName: t.TableName})
				done[t.TableName] = true
			}
		}
		if len(walks) == 0 {
			return nil
		}
		if err := c.CompareRanges(ctx, walks, time.Time{}); err != nil {
			return err
		}
		var err error
		if tables, err = c.Tables(ctx); err != nil {
			return err
		}
	}
	return nil
}

// samplesPerRound is how many of the large tables are picked between two looks at the time.
const samplesPerRound = 200

// smallTableBytes is read as a whole where others are read in part, in bytes.
const smallTableBytes = 1 << 20

// compareSample goes through the tables that come first, and then, for a
// while, through single chunks: one of each other table, in no order,
// and more of the large ones.
func (of *Copy) compareSample(ctx context.Context, c *compare.Comparison, tables []model.TableSize) error {
	var first, once []model.TableRange
	total := int64(0)
	for _, t := range tables {
		total += t.Bytes
		if of.First(t.TableName) {
			first = append(first, model.TableRange{TableName: t.TableName})
			continue
		}
		once = append(once, model.TableRange{TableName: t.TableName, Random: t.Bytes > smallTableBytes})
	}
	if err := c.CompareRanges(ctx, first, time.Time{}); err != nil {
		return err
	}
	until := time.Now().Add(of.Sample)
	rand.Shuffle(len(once), func(i, j int) { once[i], once[j] = once[j], once[i] })
	if err := c.CompareRanges(ctx, once, until); err != nil {
		return err
	}
	for total > 0 && time.Now().Before(until) {
		if more := pickWeightedChunks(tables, total); len(more) == 0 {
			return nil // all were read as a whole
		} else if err := c.CompareRanges(ctx, more, until); err != nil {
			return err
		}
	}
	return nil
}

// pickWeightedChunks picks tables that were read in part, large ones more often.
func pickWeightedChunks(tables []model.TableSize, total int64) []model.TableRange {
	var out []model.TableRange
	for range samplesPerRound {
		at := rand.Int64N(total) //nolint:gosec // a sample, no secret
		for _, t := range tables {
			if at -= t.Bytes; at < 0 {
				if t.Bytes > smallTableBytes {
					out = append(out, model.TableRange{TableName: t.TableName, Random: true})
				}
				break
			}
		}
	}
	return out
}

// DiffersError is a copy that does not have the primary's rows.
type DiffersError struct {
	primary string
	ranges  []compare.Difference
}

// Error words the first difference.
func (e *DiffersError) Error() string {
	d := e.ranges[0]
	text := fmt.Sprintf("differs from the primary %s in table %s, %s: %s on the primary, %s in the clone, at %s",
		e.primary, d.Primary.TableName, rangeText(d.Primary), chunkText(d.Primary, d.Primary), chunkText(d.Local, d.Primary), state.OneLine(d.Position))
	if more := len(e.ranges) - 1; more > 0 {
		text += fmt.Sprintf("; and in %d more ranges", more)
	}
	return text
}

func chunkText(c, other model.Chunk) string {
	switch {
	case c.Rows == model.TooManyRows:
		return "many more rows"
	case c.Rows < 0:
		return "no such table"
	case c.ColumnSignature != other.ColumnSignature:
		return "different columns"
	}
	return fmt.Sprintf("%d rows with checksum %s", c.Rows, c.Sum)
}

func rangeText(c model.Chunk) string {
	switch {
	case c.After == nil && c.Upto == nil:
		return "all rows"
	case c.After == nil:
		return "keys up to " + keyText(c.Upto)
	case c.Upto == nil:
		return "keys after " + keyText(c.After)
	}
	return "keys after " + keyText(c.After) + " up to " + keyText(c.Upto)
}

// keyText is a key to be read: texts as such where they can be read.
func keyText(key model.Key) string {
	var out []string
	for _, v := range key {
		if digits, ok := strings.CutPrefix(v, "0x"); ok {
			if b, err := hex.DecodeString(digits); err == nil && utf8.Valid(b) && !strings.ContainsFunc(string(b), func(c rune) bool { return !unicode.IsPrint(c) }) {
				v = fmt.Sprintf("%q", b)
			}
		}
		out = append(out, fmt.Sprintf("%.80s", v))
	}
	return "(" + strings.Join(out, ", ") + ")"
}
