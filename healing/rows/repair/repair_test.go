package repair

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/node/datadir"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

var theTable = model.TableName{Schema: "s", Table: "t"}

// broken is a replica that differs in some rows, and has stopped at one of them.
func broken(seed uint64) *fakeCluster {
	m := &fakeCluster{r: rand.New(rand.NewPCG(seed, 0)), there: rows{}, here: rows{}, kept: map[change]bool{}}
	m.write(100)
	for _, c := range m.log {
		_ = c.on(m.here)
	}
	m.applied = len(m.log)
	for range 1 + m.r.IntN(10) {
		switch key := 1 + m.r.IntN(60); m.r.IntN(3) {
		case 0:
			delete(m.here, key)
		case 1:
			m.here[key] = 1 + m.r.IntN(999) // a value that the primary never had
		default: // the value of another row
			for other, value := range m.here {
				if delete(m.here, other); other != key {
					m.here[key] = value
				}
				break
			}
		}
	}
	m.write(30)
	for range 1000 { // until it stops
		trial := *m
		if trial.here = maps.Clone(m.here); trial.ApplyUntil(context.Background(), "", modeltest.Position(len(m.log)), 0) != nil {
			break
		}
		m.write(1)
	}
	return m
}

func (m *fakeCluster) repair(t *testing.T, dir string, most int) (*Repair, error) {
	t.Helper()
	place, err := datadir.StagingAreaFor(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	r := New(m.options(place, most))
	return r, r.Run(t.Context())
}

func (m *fakeCluster) options(place datadir.StagingArea, most int) Options {
	return Options{
		Rebuild: "r1", StagingArea: place, Server: m, Compare: m.compare, MaxRows: most, StallTimeout: time.Minute, Failpoint: func(string) {}, Logger: slog.New(slog.DiscardHandler),
		ApplyUntil: m.ApplyUntil,
		ResumeReplication: func(ctx context.Context) error {
			m.write(m.r.IntN(3))
			return m.ApplyUntil(ctx, "", modeltest.Position(len(m.log)), 0)
		},
	}
}

func place(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "mysql")
	if err := os.MkdirAll(filepath.Join(dir, "mysql"), 0o750); err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestRepairTouchesWhatFails: whatever rows differ, and whatever is written meanwhile, a replica
// goes on without an error in the end. Rows that no transaction has met are as they were, and
// what went for one is in the file.
func TestRepairTouchesWhatFails(t *testing.T) { touchesWhatFails(t, 60, func(*fakeCluster) {}) }

// TestRepairOfLargeRows: they are sent one by one where an answer holds no more.
func TestRepairOfLargeRows(t *testing.T) {
	touchesWhatFails(t, 20, func(m *fakeCluster) { m.large = true })
}

// TestStartedMeanwhile: an operator's START REPLICA costs no copy.
func TestStartedMeanwhile(t *testing.T) {
	touchesWhatFails(t, 20, func(m *fakeCluster) { m.started = true })
}

func touchesWhatFails(t *testing.T, times int, with func(*fakeCluster)) {
	dir := place(t)
	seed, _ := strconv.ParseUint(os.Getenv("RESILVER_SEED"), 10, 64)
	ended, stayed := 0, 0
	for n := range uint64(times) {
		synctest.Test(t, func(t *testing.T) {
			m := broken(seed*1000 + n)
			with(m)
			had := maps.Clone(m.here)
			changed := 0
			for m.write(20); m.applied < len(m.log); {
				r, err := m.repair(t, dir, 1000)
				if err != nil { // a copy follows
					t.Logf("seed %d, %d: %v", seed, n, err)
					return
				}
				done, _ := r.Progress()
				changed += done.Removed + done.Added
			}
			if ended++; len(m.wrong) > 0 {
				t.Fatalf("seed %d: %s", seed, strings.Join(m.wrong, "; "))
			}
			for key, value := range had {
				switch now := m.here[key]; {
				case m.met(key, value):
					if value < 1000 && now != value && !m.kept[change{fromKey: key, from: value}] && !m.overwritten(key) {
						t.Fatalf("seed %d, %d: the row %d=%d is gone, and in no file", seed, n, key, value)
					}
				case now != value:
					t.Fatalf("seed %d, %d: the row %d=%d was met by nothing, and is %d", seed, n, key, value, now)
				case m.there[key] != value:
					stayed++
				}
			}
			if left, err := LoadUnverified(dir); err != nil || left == nil || changed > 0 && len(left.Traced) == 0 {
				t.Fatalf("seed %d, %d: nothing is left to be compared: %+v, %v", seed, n, left, err)
			}
		})
		if err := datadir.RemoveRepairMarker(dir); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%d of %d repaired, %d rows that differ stayed", ended, times, stayed)
	if ended < times*95/100 || stayed == 0 {
		t.Errorf("only %d of %d came to their end, and %d rows that differ stayed", ended, times, stayed)
	}
}

// overwritten says that the primary has changed or removed the row of that key since, which
// any replica applies.
func (m *fakeCluster) overwritten(key int) bool {
	return slices.ContainsFunc(m.log[100:], func(c change) bool { return c.fromKey == key })
}

// met says that a transaction since has to do with a row, by its key or by what is unique in it.
func (m *fakeCluster) met(key, value int) bool {
	return slices.ContainsFunc(m.log[100:], func(c change) bool {
		return key == c.fromKey || key == c.toKey || value == c.from || value == c.to
	})
}

// TestTooMuchDiffers: then no more is replaced, and a copy follows.
func TestTooMuchDiffers(t *testing.T) {
	dir := place(t)
	synctest.Test(t, func(t *testing.T) {
		m := broken(1)
		clear(m.here)
		r, err := m.repair(t, dir, 3)
		if done, _ := r.Progress(); err == nil || !strings.Contains(err.Error(), "repair.max_rows") || done.Removed+done.Added > 4 {
			t.Errorf("%+v, %v", done, err)
		}
	})
}

// TestOlderNotes: what an older release has left out is copied. What cannot be read is no
// reason to trust the data.
func TestOlderNotes(t *testing.T) {
	dir := place(t)
	for _, text := range []string{`{"version":1,"rebuild":"r","tables":[{"schema":"s","table":"t"}],"made":["x"],"passing":false}`, "{", `{"version":9}`} {
		if err := datadir.WriteRepairMarker(dir, []byte(text)); err != nil {
			t.Fatal(err)
		}
		d := DataCondition(dir)
		if d == nil || d.ID != state.RepairUnfinished || !strings.Contains(d.Hint(), filepath.Join(dir, datadir.RepairMarkerName)) {
			t.Errorf("%s: %+v", text, d)
		}
		synctest.Test(t, func(t *testing.T) {
			if _, err := broken(1).repair(t, dir, 1000); err == nil {
				t.Errorf("%s: it is repaired", text)
			}
		})
	}
}

// TestBrokenAnswers: a primary that says nothing of a table, or sends another range than it
// was asked for, has no row changed here.
func TestBrokenAnswers(t *testing.T) {
	silent := func(order model.ChecksumRequest, as model.Checksums) model.Checksums {
		as.RangesDone = len(order.Ranges)
		return as
	}
	stray := func(order model.ChecksumRequest, as model.Checksums) model.Checksums {
		for _, w := range order.Ranges {
			as.Chunks = append(as.Chunks, model.Chunk{TableName: w.TableName, Upto: model.Key{"1000"}})
		}
		return silent(order, as)
	}
	for name, answers := range map[string]func(model.ChecksumRequest, model.Checksums) model.Checksums{"silent": silent, "stray": stray} {
		dir := place(t)
		synctest.Test(t, func(t *testing.T) {
			m := broken(2)
			m.answers = answers
			place, err := datadir.StagingAreaFor(dir, "")
			if err != nil {
				t.Fatal(err)
			}
			_, err = Replace(t.Context(), m.options(place, 1000), []model.TableRange{{TableName: theTable}})
			if strings.Contains(fmt.Sprint(err), "not requested") != (name == "stray") || len(m.kept) > 0 {
				t.Errorf("%s: %v, %v", name, err, m.kept)
			}
		})
	}
}

// TestNewerNoteStays: a repair that comes and goes while the tables of an earlier one are
// compared has others to be compared.
func TestNewerNoteStays(t *testing.T) {
	dir := place(t)
	first := marker{Rebuild: "r1", Tables: []model.TrackedTable{{TableName: theTable}}}
	if err := first.save(dir); err != nil {
		t.Fatal(err)
	}
	left, err := LoadUnverified(dir)
	if err != nil {
		t.Fatal(err)
	}
	newer := marker{Rebuild: "r2", Tables: []model.TrackedTable{{TableName: theTable}, {TableName: model.TableName{Schema: "s", Table: "other"}}}}
	if err := newer.save(dir); err != nil {
		t.Fatal(err)
	}
	if err := left.MarkCompared(); err == nil || DataCondition(dir) == nil {
		t.Errorf("the newer note is gone: %v", err)
	}
	if left, err = LoadUnverified(dir); err == nil {
		err = left.MarkCompared()
	}
	if err != nil || DataCondition(dir) != nil {
		t.Errorf("%v, %+v", err, DataCondition(dir))
	}
}

// TestNotesOfAReleaseBefore: what it found to differ is compared again.
func TestNotesOfAReleaseBefore(t *testing.T) {
	dir := place(t)
	text := `{"version":2,"rebuild":"r","since":"2026-12-01T00:00:00.000Z","tables":[{"schema":"s","table":"t"}],"differ":[{"schema":"s","table":"t","after":null,"single":true,"upto":["7"],"random":false}],"super_read_only":true}`
	if err := datadir.WriteRepairMarker(dir, []byte(text)); err != nil {
		t.Fatal(err)
	}
	left, err := LoadUnverified(dir)
	if d := DataCondition(dir); err != nil || len(left.Traced) != 1 || left.At.IsZero() || d == nil || d.ID != state.RowsUnverified {
		t.Errorf("%+v, %v, %+v", left, err, d)
	}
}

// turns is a server on which a row is in the way of one in another range until it is removed.
type turns struct {
	*fakeCluster
	calls int
}

func (t *turns) RepairRows(context.Context, string, []model.Chunk, mysql.ExtraRowPolicy, func(mysql.RepairCounts, string) error) (mysql.RepairCounts, error) {
	t.calls++
	return map[int]mysql.RepairCounts{1: {Removed: 1}, 2: {Added: 1}}[t.calls], nil
}

// TestReplaceInTurns: ranges are asked for again until nothing changes any more.
func TestReplaceInTurns(t *testing.T) {
	place, err := datadir.StagingAreaFor(place(t), "")
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		m := broken(3)
		m.here, m.applied = maps.Clone(m.there), len(m.log)
		o, server := m.options(place, 1000), &turns{fakeCluster: m}
		o.Server, o.ExtraRows = server, mysql.RemoveExtra
		if done, err := Replace(t.Context(), o, []model.TableRange{{TableName: theTable, SingleChunk: true}}); err != nil || done.Removed != 1 || done.Added != 1 || server.calls != 3 {
			t.Errorf("%+v, %v, after %d calls", done, err, server.calls)
		}
	})
}
