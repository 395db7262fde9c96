package comparetest

import (
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// Hold says how the rows of each range differ from an answer's, as replica.Server.Hold does.
func (ts Tables) Hold(want []model.Chunk) (out []model.RowsDiffer) {
	for _, c := range want {
		t, d := ts[c.TableName], model.RowsDiffer{}
		for _, r := range c.Data {
			key, value := Row(r)
			here, is := t[key]
			switch {
			case !is:
				d.Missing++
			case here != value:
				d.Other++
			default:
				continue
			}
			d.Keys, d.Rows = append(d.Keys, keyOf(key)), append(d.Rows, r)
		}
		d.Surplus = len(t.In(c.After, c.Upto)) - len(c.Data) + d.Missing
		out = append(out, d)
	}
	return out
}

// Mend gives ranges the rows of an answer once it is recorded how many change, as
// replica.Server.Mend does.
func (ts Tables) Mend(want []model.Chunk, surplus mysql.Surplus, record func(mysql.Mended, string) error) (done mysql.Mended, err error) {
	for _, d := range ts.Hold(want) {
		if done.Added, done.Removed = done.Added+d.Missing+d.Other, done.Removed+d.Other; surplus == mysql.RemoveSurplus {
			done.Removed += d.Surplus
		}
	}
	if done != (mysql.Mended{}) {
		err = record(done, "-- rows\n")
	}
	if err != nil {
		return done, err
	}
	for _, c := range want {
		t := ts[c.TableName]
		for _, key := range t.In(c.After, c.Upto) {
			if surplus == mysql.RemoveSurplus {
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
