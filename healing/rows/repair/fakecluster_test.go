package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/rows/compare"
	"resilver/healing/rows/compare/comparetest"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// rows of the model have values that are unique.
type rows = comparetest.Rows

// change is what a transaction does to one row. A zero key means that there is no row before, or after.
type change struct{ fromKey, from, toKey, to int }

// fakeCluster is a primary that keeps writing, and its replica.
type fakeCluster struct {
	mysqld.Repairer
	r       *rand.Rand
	log     []change
	there   rows // at the end of the log
	here    rows
	applied int             // of the log
	kept    map[change]bool // rows that were removed here, and stand in the file
	late    int
	wrong   []string
	answers func(order model.ChecksumRequest, as model.Checksums) model.Checksums // in place of the primary
	large   bool                                                                  // an answer holds one row
	started bool                                                                  // now and then somebody starts replication while rows are replaced
	partly  bool                                                                  // the log has rows in part
}

var errRow = errors.New("a row is missing, or there already")

// write commits n transactions on the primary.
func (m *fakeCluster) write(n int) {
	for range n {
		key, value := 1+m.r.IntN(60), len(m.log)+1000
		c := change{toKey: key, to: value}
		if old, is := m.there[key]; is {
			c.fromKey, c.from = key, old
			switch m.r.IntN(4) {
			case 0:
				c.toKey, c.to = 0, 0
			case 1: // another key, and the value goes with it
				if c.toKey = 1 + m.r.IntN(60); m.there[c.toKey] != 0 {
					c.toKey = key
				}
				c.to = old
			}
		}
		m.log = append(m.log, c)
		_ = c.applyTo(m.there)
	}
}

// conflictingKeys returns the rows that have a unique value of the new row.
func (c change) conflictingKeys(t rows) (keys []int) {
	for key, value := range t {
		if c.toKey != 0 && key != c.fromKey && (key == c.toKey || value == c.to) {
			keys = append(keys, key)
		}
	}
	return keys
}

// applyTo applies the change in strict mode.
func (c change) applyTo(t rows) error {
	if _, is := t[c.fromKey]; c.fromKey != 0 && !is || len(c.conflictingKeys(t)) > 0 {
		return errRow
	}
	delete(t, c.fromKey)
	if c.toKey != 0 {
		t[c.toKey] = c.to
	}
	return nil
}

func (m *fakeCluster) ApplyUntil(_ context.Context, _, position string, _ time.Duration) error {
	for _, until, _ := gtidset.Cut(position); m.applied < int(until); m.applied++ {
		if err := m.log[m.applied].applyTo(m.here); err != nil {
			return &mysql.ApplierError{Reason: err.Error()}
		}
	}
	return nil
}

// RestoreRows ensures that the change's old row exists, and that no other row has the new row's unique values.
func (m *fakeCluster) RestoreRows(_ context.Context, _ int, record func(mysql.RestoredRows, string) error) (done mysql.RestoredRows, err error) {
	if m.started && m.r.IntN(4) == 0 {
		return done, mysql.ErrWrongPosition
	}
	if m.applied == len(m.log) || m.log[m.applied].applyTo(maps.Clone(m.here)) == nil {
		return done, mysql.ErrApplierRunning
	}
	c := m.log[m.applied]
	done.GTID, done.Tables = modeltest.Position(m.applied), []model.TableName{theTable}
	missing := c.fromKey != 0 && m.here[c.fromKey] != c.from
	for key, value := range maps.Clone(m.here) {
		switch {
		case missing && (key == c.fromKey || value == c.from):
		case key != c.fromKey && c.toKey != 0 && (key == c.toKey || value == c.to):
		default:
			continue
		}
		delete(m.here, key)
		m.kept[change{fromKey: key, from: value}] = true
		if done.Removed++; key != c.fromKey && key != c.toKey {
			done.Displaced = append(done.Displaced, m.singleRowRange(key))
		}
	}
	switch {
	case missing && m.partly:
		done.Missing = []model.TableRange{m.singleRowRange(c.fromKey)}
	case missing:
		m.here[c.fromKey] = c.from
		done.Added++
	}
	return done, record(done, "x")
}

// singleRowRange returns the range that ends with key and contains no other local row.
func (m *fakeCluster) singleRowRange(key int) model.TableRange {
	w := model.TableRange{TableName: theTable, SingleChunk: true, Upto: model.Key{strconv.Itoa(key)}}
	if before := m.here.KeysIn(nil, model.Key{strconv.Itoa(key - 1)}); len(before) > 0 {
		w.After = model.Key{strconv.Itoa(before[len(before)-1])}
	}
	return w
}

func (m *fakeCluster) InsertMissingRows(_ context.Context, want []model.Chunk, record func(mysql.RepairCounts, string) error) (done mysql.RepairCounts, err error) {
	for _, c := range want {
		if len(c.Data) == 0 || *c.Data[len(c.Data)-1][0] != c.Upto[0] {
			return done, errors.New("the row is gone at the primary")
		}
		row := c.Data[len(c.Data)-1]
		key, value := comparetest.DecodeRow(row)
		if change := (change{toKey: key, to: value}); change.applyTo(m.here) != nil {
			return done, errRow
		}
		done.Added++
	}
	return done, record(done, "x")
}

func (m *fakeCluster) TrackTables(ctx context.Context, tables []model.TableName) ([]model.TrackedTable, error) {
	return comparetest.IDs(nil).TrackTables(ctx, tables)
}

func (m *fakeCluster) AccessState(context.Context) (mysql.AccessState, error) {
	return mysql.AccessState{ReadOnly: true, SuperReadOnly: true}, nil
}

// Observe reports a running applier.
func (m *fakeCluster) Observe(ctx context.Context) state.Observation {
	m.write(m.r.IntN(3))
	_ = m.ApplyUntil(ctx, "", modeltest.Position(len(m.log)), 0)
	return modeltest.Server("db2", "db1", modeltest.Position(m.applied)).Observation
}

func (m *fakeCluster) ChecksumChunks(_ context.Context, chunks []model.Chunk) ([]model.Chunk, error) {
	return comparetest.Tables{theTable: m.here}.Checksums(chunks), nil
}

// queryPrimary answers in chunks of a few rows, while the primary keeps writing.
func (m *fakeCluster) queryPrimary(_ context.Context, order model.ChecksumRequest) (model.Checksums, error) {
	m.write(m.r.IntN(6))
	out := model.Checksums{Position: modeltest.Position(len(m.log))}
	if m.r.IntN(5) == 0 && m.late != len(m.log) { // as on MySQL: the last transaction is in the snapshot, and comes into the set a moment later
		m.late = len(m.log)
		out.Position = modeltest.Position(max(m.applied, m.late-1))
	}
	if m.answers != nil && !order.ListTables {
		return m.answers(order, out), nil
	}
	if order.WithRows && m.large {
		order.Ranges = order.Ranges[:min(len(order.Ranges), 1)]
		for _, w := range order.Ranges {
			if len(m.there.KeysIn(w.After, w.Upto)) > 1 {
				return out, model.ErrChunkTooLarge
			}
		}
	}
	sums := comparetest.Tables{theTable: m.there}.Answer(order, 4, func() bool { return m.r.IntN(5) == 0 }) // no time for more
	sums.Position = out.Position
	return sums, nil
}

func (m *fakeCluster) RepairRows(_ context.Context, _ string, want []model.Chunk, surplus mysql.ExtraRowPolicy, record func(mysql.RepairCounts, string) error) (done mysql.RepairCounts, err error) {
	if m.applied < len(m.log)-1 {
		m.wrong = append(m.wrong, fmt.Sprintf("rows of %d are replaced at %d", len(m.log), m.applied))
	}
	if m.started && m.r.IntN(4) == 0 {
		_ = m.ApplyUntil(context.Background(), "", modeltest.Position(len(m.log)), 0)
		return done, mysql.ErrWrongPosition
	}
	before := maps.Clone(m.here)
	done, err = comparetest.Tables{theTable: m.here}.Repair(want, surplus, record)
	for key, value := range before {
		if m.here[key] != value {
			m.kept[change{fromKey: key, from: value}] = true
		}
	}
	return done, err
}

func (m *fakeCluster) compare(o compare.Options) *compare.Comparison {
	o.QueryPrimary, o.Lags = m.queryPrimary, func() map[string]float64 { return nil }
	return compare.New(o)
}
