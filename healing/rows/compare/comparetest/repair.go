package comparetest

import (
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// Hold says how the rows of each range differ from an answer's, as mysql.Server.DiffRows does.
func (ts Tables) Hold(want []model.Chunk) (out []model.RowDiff) {
	for _, c := range want {
		t, d := ts[c.TableName], model.RowDiff{}
		for _, r := range c.Data {
			key, value := Row(r)
			here, is := t[key]
			switch {
			case !is:
				d.Missing++
			case here != value:
				d.Changed++
			default:
				continue
			}
			d.Keys, d.Rows = append(d.Keys, keyOf(key)), append(d.Rows, r)
		}
		d.Extra = len(t.In(c.After, c.Upto)) - len(c.Data) + d.Missing
		out = append(out, d)
	}
	return out
}

// Repair gives ranges the rows of an answer once it is recorded how many change, as
// mysql.Server.RepairRows does.
func (ts Tables) Repair(want []model.Chunk, surplus mysql.ExtraRowPolicy, record func(mysql.RepairCounts, string) error) (done mysql.RepairCounts, err error) {
	for _, d := range ts.Hold(want) {
		if done.Added, done.Removed = done.Added+d.Missing+d.Changed, done.Removed+d.Changed; surplus == mysql.RemoveExtra {
			done.Removed += d.Extra
		}
	}
	if done != (mysql.RepairCounts{}) {
		err = record(done, "-- rows\n")
	}
	if err != nil {
		return done, err
	}
	for _, c := range want {
		t := ts[c.TableName]
		for _, key := range t.In(c.After, c.Upto) {
			if surplus == mysql.RemoveExtra {
				delete(t, key)
			}
		}
		for _, r := range c.Data {
			key, value := Row(r)
			t[key] = value
		}
	}
	return done, nil
}
