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

// newBrokenReplica returns a replica that differs in some rows, and has stopped at one of them.
func newBrokenReplica(seed uint64) *fakeCluster {
	m := &fakeCluster{r: rand.New(rand.NewPCG(seed, 0)), there: rows{}, here: rows{}, kept: map[change]bool{}}
	m.write(100)
	for _, c := range m.log {
		_ = c.applyTo(m.here)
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

func tempDatadir(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "mysql")
	if err := os.MkdirAll(filepath.Join(dir, "mysql"), 0o750); err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestRepairChangesOnlyRowsThatTransactionsNeed checks that the replica ends up replicating, whatever rows differ and
// whatever is written meanwhile. Other rows stay as they are, and replaced ones are saved.
func TestRepairChangesOnlyRowsThatTransactionsNeed(t *testing.T) {
	checkOnlyNeededRowsChange(t, 60, func(*fakeCluster) {})
}

// TestRepairOfLargeRows checks that rows are sent one by one if a response holds no more.
func TestRepairOfLargeRows(t *testing.T) {
	checkOnlyNeededRowsChange(t, 20, func(m *fakeCluster) { m.large = true })
}

func TestStartReplicaDuringRepairCausesNoClone(t *testing.T) {
	checkOnlyNeededRowsChange(t, 20, func(m *fakeCluster) { m.started = true })
}

func checkOnlyNeededRowsChange(t *testing.T, times int, with func(*fakeCluster)) {
	dir := tempDatadir(t)
	seed, _ := strconv.ParseUint(os.Getenv("RESILVER_SEED"), 10, 64)
	ended, stayed := 0, 0
	for n := range uint64(times) {
		synctest.Test(t, func(t *testing.T) {
			m := newBrokenReplica(seed*1000 + n)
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
				case m.touched(key, value):
					if value < 1000 && now != value && !m.kept[change{fromKey: key, from: value}] && !m.overwritten(key) {
						t.Fatalf("seed %d, %d: the row %d=%d is gone, and in no file", seed, n, key, value)
					}
				case now != value:
					t.Fatalf("seed %d, %d: the row %d=%d was met by nothing, and is %d", seed, n, key, value, now)
				case m.there[key] != value:
					stayed++
				}
			}
			if left, err := LoadUnverified(dir); err != nil || left == nil || changed > 0 && len(left.Tracked) == 0 {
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

// overwritten reports whether the primary has since changed or deleted the row.
func (m *fakeCluster) overwritten(key int) bool {
	return slices.ContainsFunc(m.log[100:], func(c change) bool { return c.fromKey == key })
}

// touched reports whether a later transaction involves the row, by its key or a unique value.
func (m *fakeCluster) touched(key, value int) bool {
	return slices.ContainsFunc(m.log[100:], func(c change) bool {
		return key == c.fromKey || key == c.toKey || value == c.from || value == c.to
	})
}

func TestRepairStopsAtMaxRows(t *testing.T) {
	dir := tempDatadir(t)
	synctest.Test(t, func(t *testing.T) {
		m := newBrokenReplica(1)
		clear(m.here)
		r, err := m.repair(t, dir, 3)
		if done, _ := r.Progress(); err == nil || !strings.Contains(err.Error(), "repair.max_rows") || done.Removed+done.Added > 4 {
			t.Errorf("%+v, %v", done, err)
		}
	})
}

// TestOldOrUnreadableMarkerRequiresClone covers the marker of a release that skipped rows.
func TestOldOrUnreadableMarkerRequiresClone(t *testing.T) {
	dir := tempDatadir(t)
	for _, text := range []string{`{"version":1,"rebuild":"r","tables":[{"schema":"s","table":"t"}],"made":["x"],"passing":false}`, "{", `{"version":9}`} {
		if err := datadir.WriteRepairMarker(dir, []byte(text)); err != nil {
			t.Fatal(err)
		}
		d := DataCondition(dir)
		if d == nil || d.ID != state.RepairUnfinished || !strings.Contains(d.Hint(), filepath.Join(dir, datadir.RepairMarkerName)) {
			t.Errorf("%s: %+v", text, d)
		}
		synctest.Test(t, func(t *testing.T) {
			if _, err := newBrokenReplica(1).repair(t, dir, 1000); err == nil {
				t.Errorf("%s: it is repaired", text)
			}
		})
	}
}

// TestInvalidResponseChangesNoRow lets the primary omit a table, or send a range that was not requested.
func TestInvalidResponseChangesNoRow(t *testing.T) {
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
		dir := tempDatadir(t)
		synctest.Test(t, func(t *testing.T) {
			m := newBrokenReplica(2)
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

// TestNewerMarkerIsKept runs a second repair while the tables of the first are compared.
func TestNewerMarkerIsKept(t *testing.T) {
	dir := tempDatadir(t)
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

func TestEarlierReleasesMarkerIsVerified(t *testing.T) {
	dir := tempDatadir(t)
	text := `{"version":2,"rebuild":"r","since":"2026-12-01T00:00:00.000Z","tables":[{"schema":"s","table":"t"}],"differ":[{"schema":"s","table":"t","after":null,"single":true,"upto":["7"],"random":false}],"super_read_only":true}`
	if err := datadir.WriteRepairMarker(dir, []byte(text)); err != nil {
		t.Fatal(err)
	}
	left, err := LoadUnverified(dir)
	if d := DataCondition(dir); err != nil || len(left.Tracked) != 1 || left.At.IsZero() || d == nil || d.ID != state.RowsUnverified {
		t.Errorf("%+v, %v, %+v", left, err, d)
	}
}

// conflictingServer has a row that blocks a row in another range until it is removed.
type conflictingServer struct {
	*fakeCluster
	calls int
}

func (t *conflictingServer) RepairRows(context.Context, string, []model.Chunk, mysql.ExtraRowPolicy, func(mysql.RepairCounts, string) error) (mysql.RepairCounts, error) {
	t.calls++
	return map[int]mysql.RepairCounts{1: {Removed: 1}, 2: {Added: 1}}[t.calls], nil
}

func TestReplaceRepeatsUntilNothingChanges(t *testing.T) {
	place, err := datadir.StagingAreaFor(tempDatadir(t), "")
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		m := newBrokenReplica(3)
		m.here, m.applied = maps.Clone(m.there), len(m.log)
		o, server := m.options(place, 1000), &conflictingServer{fakeCluster: m}
		o.Server, o.ExtraRows = server, mysql.RemoveExtra
		if done, err := Replace(t.Context(), o, []model.TableRange{{TableName: theTable, SingleChunk: true}}); err != nil || done.Removed != 1 || done.Added != 1 || server.calls != 3 {
			t.Errorf("%+v, %v, after %d calls", done, err, server.calls)
		}
	})
}
