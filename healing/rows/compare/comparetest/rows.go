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

// Rows is a table that maps positive integer keys to values.
type Rows map[int]int

func keyOf(key int) model.Key { return model.Key{strconv.Itoa(key)} }

// KeysIn returns the sorted keys in the range (after, upto].
func (t Rows) KeysIn(after, upto model.Key) []int {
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

// Chunk returns the checksum of the key range (after, upto]. If withRows is set, the chunk also contains the rows.
func (t Rows) Chunk(name model.TableName, after, upto model.Key, withRows bool) model.Chunk {
	c := model.Chunk{TableName: name, After: after, Upto: upto}
	for _, k := range t.KeysIn(after, upto) {
		c.Rows++
		c.Sum += fmt.Sprintf("%d=%d ", k, t[k])
		if withRows {
			c.Data = append(c.Data, model.Row{new(strconv.Itoa(k)), new(strconv.Itoa(t[k]))})
		}
	}
	return c
}

// DecodeRow decodes a row of a Chunk.
func DecodeRow(r model.Row) (key, value int) {
	key, _ = strconv.Atoi(*r[0])
	value, _ = strconv.Atoi(*r[1])
	return key, value
}

// Tables are the tables of one server.
type Tables map[model.TableName]Rows

// Checksums returns the local checksums of the chunks' ranges, like mysql.Server.ChecksumChunks.
func (ts Tables) Checksums(chunks []model.Chunk) (local []model.Chunk) {
	for _, chunk := range chunks {
		table, exists := ts[chunk.TableName]
		own := table.Chunk(chunk.TableName, chunk.After, chunk.Upto, false)
		if !exists {
			own.Rows = -1
		}
		local = append(local, own)
	}
	return local
}

// Answer responds to a request as a primary would, in chunks of at most maxRows rows. It ends the response early
// whenever shouldStop returns true.
func (ts Tables) Answer(request model.ChecksumRequest, maxRows int, shouldStop func() bool) (response model.Checksums) {
	if request.MaxRows > 0 {
		maxRows = min(maxRows, request.MaxRows)
	}
	if request.ListTables {
		for name := range ts {
			response.Tables = append(response.Tables, model.TableSize{TableName: name})
		}
		slices.SortFunc(response.Tables, func(a, b model.TableSize) int { return strings.Compare(a.String(), b.String()) })
	}

	for _, r := range request.Ranges {
		table, exists := ts[r.TableName]
		for after := r.After; exists; {
			keys := table.KeysIn(after, r.Upto)
			upto := r.Upto
			isLast := r.SingleChunk || len(keys) < maxRows
			if !isLast {
				upto = keyOf(keys[maxRows-1])
			}
			response.Chunks = append(response.Chunks, table.Chunk(r.TableName, after, upto, request.WithRows))

			if isLast {
				break
			}
			if shouldStop() {
				return response
			}
			after = upto
		}

		response.RangesDone++
		if shouldStop() {
			return response
		}
	}
	return response
}
