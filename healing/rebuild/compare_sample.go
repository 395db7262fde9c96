package rebuild

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"resilver/healing/compare"
	"resilver/watchdog"
)

// chunksAtOnce is how many of the large tables are picked between two looks at the time.
const chunksAtOnce = 200

// smallTable is read as a whole where others are read in part, in bytes.
const smallTable = 1 << 20

// sample goes through the table that the fault names, and then, for
// verify.sample, through single chunks: one of each other table, in no order,
// and more of the large ones.
func (r *Rebuild) sample(ctx context.Context, c *compare.Comparison, tables []watchdog.TableSize) error {
	var first, once []watchdog.Walk
	total := int64(0)
	for _, t := range tables {
		total += t.Bytes
		if r.named(t.TableName) {
			first = append(first, watchdog.Walk{TableName: t.TableName})
			continue
		}
		once = append(once, watchdog.Walk{TableName: t.TableName, Random: t.Bytes > smallTable})
	}
	if err := c.Through(ctx, first, time.Time{}); err != nil {
		return err
	}
	until := time.Now().Add(r.o.Sample)
	rand.Shuffle(len(once), func(i, j int) { once[i], once[j] = once[j], once[i] })
	if err := c.Through(ctx, once, until); err != nil {
		return err
	}
	for total > 0 && time.Now().Before(until) {
		if more := weighted(tables, total); len(more) == 0 {
			return nil // all were read as a whole
		} else if err := c.Through(ctx, more, until); err != nil {
			return err
		}
	}
	return nil
}

// weighted picks tables that were read in part, large ones more often.
func weighted(tables []watchdog.TableSize, total int64) []watchdog.Walk {
	var out []watchdog.Walk
	for range chunksAtOnce {
		at := rand.Int64N(total) //nolint:gosec // a sample, no secret
		for _, t := range tables {
			if at -= t.Bytes; at < 0 {
				if t.Bytes > smallTable {
					out = append(out, watchdog.Walk{TableName: t.TableName, Random: true})
				}
				break
			}
		}
	}
	return out
}

// named says that the fault's message names a table, as of errors 1032 and
// 1062: "Could not execute Write_rows event on table shop.orders; …".
func (r *Rebuild) named(t watchdog.TableName) bool {
	src := r.facts.Self.Source()
	return src != nil && strings.Contains(src.Applier.Message, " on table "+t.String()+";")
}

// lags are how far the other replicas are behind, in seconds, where they
// replicate.
func (r *Rebuild) lags() map[string]float64 {
	own := ""
	if !r.j.Record.Drill() {
		own = r.o.Node
	}
	return r.o.Cluster.View().Lags(own, r.o.Policy().Fresh)
}

// differs words the first difference.
func (r *Rebuild) differs(primary string, all []compare.Difference) error {
	d := all[0]
	err := fmt.Errorf("the copy from %s differs from the primary %s in table %s, %s: %s there, %s in the copy, at %s",
		r.j.Record.Donor, primary, d.There.TableName, rangeText(d.There), chunkText(d.There, d.There), chunkText(d.Here, d.There), shorten(d.Position, 300))
	if more := len(all) - 1; more > 0 {
		err = fmt.Errorf("%w; and in %d more ranges", err, more)
	}
	r.log.Error("copy differs from the primary", "error", err)
	return &donorError{err, false}
}

func chunkText(c, other watchdog.Chunk) string {
	switch {
	case c.Rows == watchdog.ManyRows:
		return "many more rows"
	case c.Rows < 0:
		return "no such table"
	case c.Shape != other.Shape:
		return "other columns"
	}
	return fmt.Sprintf("%d rows with checksum %s", c.Rows, c.Sum)
}

func rangeText(c watchdog.Chunk) string {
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
func keyText(key watchdog.Key) string {
	var out []string
	for _, v := range key {
		if digits, ok := strings.CutPrefix(v, "0x"); ok {
			if b, err := hex.DecodeString(digits); err == nil && utf8.Valid(b) && !strings.ContainsFunc(string(b), func(c rune) bool { return !unicode.IsPrint(c) }) {
				v = fmt.Sprintf("%q", b)
			}
		}
		out = append(out, shorten(v, 80))
	}
	return "(" + strings.Join(out, ", ") + ")"
}

func shorten(text string, most int) string {
	if len(text) <= most {
		return text
	}
	return text[:most] + "…"
}
