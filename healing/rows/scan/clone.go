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

// Clone is a temporary mysqld on a clone that is to be compared before it goes into service. No client writes to it,
// so it can be stopped at exactly the primary's position.
type Clone struct {
	Server  *mysql.Server // already configured to replicate
	Channel string
	Primary string
	Mode    string // as recorded in the history

	// Sample is how long to spend on single chunks, after the tables that First selects have been compared in full.
	// Zero compares all rows.
	Sample time.Duration
	First  func(model.TableName) bool

	// Replaces means that the clone will replace this node's server, whose lag then does not pause the comparison.
	Replaces bool
}

// CompareClone compares a clone's rows with the primary's, and returns a *DiffersError at the first difference. It
// records and repairs nothing. It also omits the extra pauses with which the background scan limits its load on the
// primary.
func (s *Scanner) CompareClone(ctx context.Context, clone Clone) (model.ChecksumSummary, error) {
	settings := s.opts.Settings()

	var c *compare.Comparison
	opts := s.compareOptions(settings, clone.Primary, compare.Options{
		Exclude:   settings.Exclude,
		Checksums: clone.Server.ChecksumChunks,
		SyncTo: func(ctx context.Context, position string) error {
			return clone.Server.ReplicateUntil(ctx, clone.Channel, position, settings.StallTimeout)
		},
		OnDifference: func(ctx context.Context, found []compare.Difference) error {
			confirmed, _, err := c.Pinpoint(ctx, found)
			if err == nil && len(confirmed) > 0 {
				err = &DiffersError{clone.Primary, confirmed}
			}
			return err
		},
	})
	opts.Mode = clone.Mode
	opts.Timeout = settings.StallTimeout
	if clone.Replaces {
		opts.Lags = func() map[string]float64 { return s.opts.Cluster.View().Lags(s.opts.Node, s.opts.MaxReportAge) }
	}
	c = compare.New(opts)

	tables, err := c.Tables(ctx)
	if err != nil {
		return c.Summary(), err
	}
	if clone.Sample > 0 {
		err = clone.compareSample(ctx, c, tables)
	} else {
		err = compareAllTables(ctx, c, tables)
	}
	return c.Summary(), err
}

// compareAllTables compares the given tables in full with the primary's. It then lists the primary's tables again, and
// compares any new ones. It stops after maxRounds such rounds.
func compareAllTables(ctx context.Context, c *compare.Comparison, tables []model.TableSize) error {
	const maxRounds = 3

	done := map[model.TableName]bool{}
	for range maxRounds {
		var ranges []model.TableRange
		for _, t := range tables {
			if !done[t.TableName] {
				ranges = append(ranges, model.TableRange{TableName: t.TableName})
				done[t.TableName] = true
			}
		}
		if len(ranges) == 0 {
			return nil
		}

		err := c.CompareRanges(ctx, ranges, time.Time{})
		if err != nil {
			return err
		}
		if tables, err = c.Tables(ctx); err != nil {
			return err
		}
	}
	return nil
}

// samplesPerRound is how many random chunks are drawn between two checks of the deadline.
const samplesPerRound = 200

// smallTableBytes is the size up to which a table is compared in full instead of sampled.
const smallTableBytes = 1 << 20

// compareSample compares a sample of the clone's rows with the primary's. First it compares in full the tables for
// which clone.First returns true. The rest of the work is limited to the duration clone.Sample. It visits the other
// tables in random order, and compares each small table in full and one random chunk of each large one. Any time that
// is left goes to more random chunks of the large tables.
func (clone *Clone) compareSample(ctx context.Context, c *compare.Comparison, tables []model.TableSize) error {
	var inFull, sampled []model.TableRange
	var totalBytes int64
	for _, t := range tables {
		totalBytes += t.Bytes
		if clone.First(t.TableName) {
			inFull = append(inFull, model.TableRange{TableName: t.TableName})
		} else {
			sampled = append(sampled, model.TableRange{TableName: t.TableName, Random: t.Bytes > smallTableBytes})
		}
	}
	if err := c.CompareRanges(ctx, inFull, time.Time{}); err != nil {
		return err
	}

	deadline := time.Now().Add(clone.Sample)
	rand.Shuffle(len(sampled), func(i, j int) { sampled[i], sampled[j] = sampled[j], sampled[i] })
	if err := c.CompareRanges(ctx, sampled, deadline); err != nil {
		return err
	}

	for totalBytes > 0 && time.Now().Before(deadline) {
		more := pickWeightedChunks(tables, totalBytes)
		if len(more) == 0 {
			return nil // all tables were small enough to be read in full
		}
		if err := c.CompareRanges(ctx, more, deadline); err != nil {
			return err
		}
	}
	return nil
}

// pickWeightedChunks returns up to samplesPerRound ranges, each of which stands for one randomly placed chunk of a
// table's rows. A table's chance of being picked is proportional to its size. Tables of at most smallTableBytes are
// left out. totalBytes is the size of all tables together.
func pickWeightedChunks(tables []model.TableSize, totalBytes int64) []model.TableRange {
	var ranges []model.TableRange
	for range samplesPerRound {
		offset := rand.Int64N(totalBytes) //nolint:gosec // a sample, not a secret
		for _, t := range tables {
			offset -= t.Bytes
			if offset >= 0 {
				continue
			}
			if t.Bytes > smallTableBytes {
				ranges = append(ranges, model.TableRange{TableName: t.TableName, Random: true})
			}
			break
		}
	}
	return ranges
}

// DiffersError means that a clone's rows differ from the primary's.
type DiffersError struct {
	primary string
	ranges  []compare.Difference
}

// Error describes the first difference, and counts the others.
func (e *DiffersError) Error() string {
	d := e.ranges[0]
	text := fmt.Sprintf("differs from the primary %s in table %s, %s: %s on the primary, %s in the clone, at %s",
		e.primary, d.Primary.TableName, rangeText(d.Primary),
		chunkText(d.Primary, d.Primary), chunkText(d.Local, d.Primary), state.OneLine(d.Position))
	if more := len(e.ranges) - 1; more > 0 {
		text += fmt.Sprintf("; and in %d more ranges", more)
	}
	return text
}

// chunkText describes the contents of chunk c for a message. It says "different columns" if c has other columns than
// the reference chunk.
func chunkText(c, reference model.Chunk) string {
	switch {
	case c.Rows == model.TooManyRows:
		return "many more rows"
	case c.Rows < 0:
		return "no such table"
	case c.ColumnSignature != reference.ColumnSignature:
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

// keyText formats a primary key for a message. Hex values that encode printable text are shown as text.
func keyText(key model.Key) string {
	var values []string
	for _, value := range key {
		if digits, ok := strings.CutPrefix(value, "0x"); ok {
			if b, err := hex.DecodeString(digits); err == nil && isPrintable(b) {
				value = fmt.Sprintf("%q", b)
			}
		}
		values = append(values, fmt.Sprintf("%.80s", value))
	}
	return "(" + strings.Join(values, ", ") + ")"
}

func isPrintable(b []byte) bool {
	return utf8.Valid(b) && !strings.ContainsFunc(string(b), func(c rune) bool { return !unicode.IsPrint(c) })
}
