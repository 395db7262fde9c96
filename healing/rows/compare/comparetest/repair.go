package comparetest

import (
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// Diff returns, for each of the primary's chunks in want, the rows that are missing, changed or extra in these tables,
// like mysql.Server.DiffRows.
func (ts Tables) Diff(want []model.Chunk) (diffs []model.RowDiff) {
	for _, chunk := range want {
		table := ts[chunk.TableName]
		var diff model.RowDiff
		for _, row := range chunk.Data {
			key, value := DecodeRow(row)
			local, exists := table[key]
			switch {
			case !exists:
				diff.Missing++
			case local != value:
				diff.Changed++
			default:
				continue
			}
			diff.Keys = append(diff.Keys, keyOf(key))
			diff.Rows = append(diff.Rows, row)
		}

		diff.Extra = len(table.KeysIn(chunk.After, chunk.Upto)) - len(chunk.Data) + diff.Missing
		diffs = append(diffs, diff)
	}
	return diffs
}

// Repair writes the rows of the primary's chunks in want to these tables, like mysql.Server.RepairRows. Before it
// changes any row, it calls record with the numbers of rows that it will add and remove.
func (ts Tables) Repair(want []model.Chunk, extra mysql.ExtraRowPolicy, record func(mysql.RepairCounts, string) error) (counts mysql.RepairCounts, err error) {
	for _, diff := range ts.Diff(want) {
		counts.Added += diff.Missing + diff.Changed
		counts.Removed += diff.Changed
		if extra == mysql.RemoveExtra {
			counts.Removed += diff.Extra
		}
	}
	if counts != (mysql.RepairCounts{}) {
		if err := record(counts, "-- rows\n"); err != nil {
			return counts, err
		}
	}

	for _, chunk := range want {
		table := ts[chunk.TableName]
		if extra == mysql.RemoveExtra {
			for _, key := range table.KeysIn(chunk.After, chunk.Upto) {
				delete(table, key)
			}
		}
		for _, row := range chunk.Data {
			key, value := DecodeRow(row)
			table[key] = value
		}
	}
	return counts, nil
}
