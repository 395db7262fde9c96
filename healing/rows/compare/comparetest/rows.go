// Package comparetest provides in-memory tables for tests. They answer checksum requests and can be repaired like a
// server's tables. It may import only healing/{rows,node}, watchdog and config packages.
package comparetest

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"resilver/watchdog/model"
)

// Rows is a table: values by their keys, which are positive.
type Rows map[int]int

func keyOf(key int) model.Key { return model.Key{strconv.Itoa(key)} }

// In are the keys of a range, in order.
func (t Rows) In(after, upto model.Key) []int {
	bound := func(k model.Key, none int) int {
		if k == nil {
			return none
		}
		n, _ := strconv.Atoi(k[0])
		return n
	}
	low, high := bound(after, 0), bound(upto, 1<<30)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t)), func(k int) bool { return k <= low || k > high })
}

// Chunk is what a range comes to, and has the rows themselves where they are wanted.
func (t Rows) Chunk(name model.TableName, after, upto model.Key, data bool) model.Chunk {
	c := model.Chunk{TableName: name, After: after, Upto: upto}
	for _, k := range t.In(after, upto) {
		c.Rows++
		c.Sum += fmt.Sprintf("%d=%d ", k, t[k])
		if data {
			c.Data = append(c.Data, model.Row{new(strconv.Itoa(k)), new(strconv.Itoa(t[k]))})
		}
	}
	return c
}

// Row is the key and the value of one that a Chunk has.
func Row(r model.Row) (key, value int) {
	key, _ = strconv.Atoi(*r[0])
	value, _ = strconv.Atoi(*r[1])
	return key, value
}

// Tables are those of a server.
type Tables map[model.TableName]Rows

// Sums are those of the same ranges here, as mysql.Server.ChecksumChunks has them.
func (ts Tables) Sums(chunks []model.Chunk) (out []model.Chunk) {
	for _, c := range chunks {
		own := ts[c.TableName].Chunk(c.TableName, c.After, c.Upto, false)
		if _, there := ts[c.TableName]; !there {
			own.Rows = -1
		}
		out = append(out, own)
	}
	return out
}

// Answer goes along the walks of an order in chunks of so many rows, and stops before the end
// where stops says so.
func (ts Tables) Answer(order model.ChecksumRequest, most int, stops func() bool) (out model.Checksums) {
	if order.MaxRows > 0 {
		most = min(most, order.MaxRows)
	}
	if order.ListTables {
		for name := range ts {
			out.Tables = append(out.Tables, model.TableSize{TableName: name})
		}
		slices.SortFunc(out.Tables, func(a, b model.TableSize) int { return strings.Compare(a.String(), b.String()) })
	}
	for _, w := range order.Ranges {
		t, there := ts[w.TableName]
		for after := w.After; there; {
			keys, upto := t.In(after, w.Upto), w.Upto
			last := w.SingleChunk || len(keys) < most
			if !last {
				upto = keyOf(keys[most-1])
			}
			out.Chunks = append(out.Chunks, t.Chunk(w.TableName, after, upto, order.WithRows))
			if after = upto; last {
				break
			}
			if stops() {
				return out
			}
		}
		if out.RangesDone++; stops() {
			return out
		}
	}
	return out
}
