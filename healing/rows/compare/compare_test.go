package compare

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/rows/compare/comparetest"
	"resilver/watchdog/model"
)

// comparisonWith returns a Comparison whose primary answers with the given function.
func comparisonWith(answer func(model.ChecksumRequest) (model.Checksums, error)) *Comparison {
	return New(Options{Primary: "db1", Timeout: 5 * time.Minute, Logger: slog.New(slog.DiscardHandler), Lags: func() map[string]float64 { return nil },
		QueryPrimary: func(_ context.Context, order model.ChecksumRequest) (model.Checksums, error) {
			return answer(order)
		}})
}

func wholeTable(name string) model.TableRange {
	return model.TableRange{TableName: model.TableName{Schema: "s", Table: name}}
}

func chunkOf(name string, upto model.Key) model.Chunk {
	return model.Chunk{TableName: wholeTable(name).TableName, Upto: upto, Rows: 10}
}

// TestChunksGrowAgain checks that only a chunk timeout shrinks the chunks, and that they grow again after a slow
// period.
func TestChunksGrowAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fails []error
		var asked []int
		var chunks, ended int
		c := comparisonWith(func(o model.ChecksumRequest) (model.Checksums, error) {
			asked = append(asked, o.MaxRows)
			if len(fails) > 0 {
				err := fails[0]
				fails = fails[1:]
				return model.Checksums{}, err
			}
			return model.Checksums{Position: "p", RangesDone: ended, Chunks: slices.Repeat([]model.Chunk{chunkOf("a", model.Key{"9"})}, chunks)}, nil
		})
		round := func(walk model.TableRange, read, through int, failing ...error) []int {
			fails, asked, chunks, ended = failing, nil, read, through
			walks := []model.TableRange{walk}
			batch, err := c.query(t.Context(), model.ChecksumRequest{Ranges: walks})
			if err != nil {
				t.Fatal(err)
			}
			if !walk.SingleChunk { // which again asks for
				c.finishBatch(walks, batch)
			}
			return asked
		}
		slow, other := model.ErrChunkTimeout, errors.New("connection refused")
		single := wholeTable("a")
		single.SingleChunk = true
		for _, s := range []struct {
			what string
			got  []int
			want []int
		}{
			{"other errors", round(wholeTable("a"), 5, 0, other, context.DeadlineExceeded, other), []int{0, 0, 0, 0}},
			{"a slow spell", round(wholeTable("a"), 5, 0, slow, slow, other, slow, slow, slow), []int{0, 1000, 100, 100, 10, 1, 1}},
			{"few chunks in time", round(wholeTable("a"), chunksToRelaxLimit, 0), []int{1}},
			{"many", round(wholeTable("a"), chunksToRelaxLimit, 0), []int{10}},
			{"many more", round(wholeTable("a"), chunksToRelaxLimit-1, 0), []int{100}},
			{"too few", round(wholeTable("a"), chunksToRelaxLimit, 0), []int{100}},
			{"slow again", round(wholeTable("a"), 1, 1, slow), []int{1000, 100}},
			{"it is through", round(wholeTable("b"), 1, 0), []int{0}},
			{"a chunk of a given size", round(single, 1, 0, slow), []int{0, 0}},
		} {
			if !slices.Equal(s.got, s.want) {
				t.Errorf("%s: asked for %d rows, want %d", s.what, s.got, s.want)
			}
		}
	})
}

// TestRangesResumeAfterLastKey checks that a partly read range continues after its last key, an unread one stays as it
// is, and a finished one is not requested again.
func TestRangesResumeAfterLastKey(t *testing.T) {
	c := comparisonWith(nil)
	random := wholeTable("c")
	random.Random = true
	walks := []model.TableRange{wholeTable("a"), wholeTable("b"), random}
	next := chunkOf("b", model.Key{"7"})
	next.After = model.Key{"5"}
	left := c.finishBatch(walks, model.Checksums{RangesDone: 1, Position: "p", Chunks: []model.Chunk{
		chunkOf("a", model.Key{"9"}), chunkOf("a", nil), chunkOf("b", model.Key{"5"}), next}})
	want := []model.TableRange{wholeTable("b"), random}
	want[0].After = model.Key{"7"}
	if !reflect.DeepEqual(left, want) || c.summary.Chunks != 4 || c.summary.Rows != 40 || c.Summary().Tables != 2 {
		t.Fatalf("%+v, %+v", left, c.summary)
	}
	if left = c.finishBatch(left, model.Checksums{}); !reflect.DeepEqual(left, want) {
		t.Errorf("nothing was read: %+v", left)
	}
	left = c.finishBatch(left, model.Checksums{RangesDone: 2, Skipped: []model.SkippedTable{{Table: "s.b", Reason: "x"}}})
	if len(left) != 0 || c.summary.SkippedCount != 1 || c.summary.Skipped[0].Table != "s.b" {
		t.Errorf("%+v, %+v", left, c.summary)
	}
}

// TestNoRangeIsLost checks that every differing row is found, whatever the order of the ranges and wherever the
// responses end.
func TestNoRangeIsLost(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 1)) //nolint:gosec // cases to try, no secret
		table := wholeTable("a").TableName
		there, here := comparetest.Tables{table: {}}, comparetest.Tables{table: {}}
		var walks []model.TableRange
		want := map[string]bool{}
		for key := 10; key <= 400; key += 10 {
			there[table][key], here[table][key] = key, key
			w := model.TableRange{TableName: table, After: model.Key{strconv.Itoa(key - 10)}, Upto: model.Key{strconv.Itoa(key)}, SingleChunk: true}
			if r.IntN(2) == 0 {
				here[table][key-5] = 1 // that only this node has
				want[w.Upto[0]] = true
			}
			walks = append(walks, w)
		}
		r.Shuffle(len(walks), func(i, j int) { walks[i], walks[j] = walks[j], walks[i] })
		synctest.Test(t, func(t *testing.T) {
			c := comparisonWith(func(o model.ChecksumRequest) (model.Checksums, error) {
				return there.Answer(o, 20, func() bool { return r.IntN(9) == 0 }), nil
			})
			c.opts.SyncTo = func(context.Context, string) error { return nil }
			c.opts.Checksums = func(_ context.Context, chunks []model.Chunk) ([]model.Chunk, error) {
				return here.Checksums(chunks), nil
			}
			found, _, err := c.CompareInChunks(t.Context(), walks, 0)
			if err != nil {
				t.Fatal(err)
			}
			for i := range found {
				delete(want, found[i].Primary.Upto[0])
			}
		})
		if len(want) > 0 {
			t.Fatalf("seed %d: not found: %v", seed, want)
		}
	}
}

// TestComparedPositionIsShort matters because history records are replicated through Raft.
func TestComparedPositionIsShort(t *testing.T) {
	c := comparisonWith(nil)
	for _, sep := range []string{",", ":"} {
		c.finishBatch(nil, model.Checksums{Position: "7583e806-e72e-11f1-8eee-02fc00000001:1-3" + strings.Repeat(sep+"5-7", 10000)})
		if got := c.summary.Position; len(got) > 1010 || len(got) < 900 || !strings.HasSuffix(got, sep+"…") {
			t.Errorf("position of %d bytes: %s", len(got), got)
		}
	}
}

// TestPauseIgnoresFailedRequests checks that the pause is half of the primary's read time, without the time that it did
// not respond.
func TestPauseIgnoresFailedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const silent, reads = 2 * time.Minute, 3 * time.Second
		began := time.Now()
		c := comparisonWith(func(model.ChecksumRequest) (model.Checksums, error) {
			if time.Since(began) < silent {
				return model.Checksums{}, errors.New("connection refused")
			}
			time.Sleep(reads)
			return model.Checksums{RangesDone: 1}, nil
		})
		c.opts.SyncTo = func(context.Context, string) error { return nil }
		c.opts.Checksums = func(context.Context, []model.Chunk) ([]model.Chunk, error) { return nil, nil }
		for range 2 {
			if _, _, err := c.compareBatch(t.Context(), []model.TableRange{wholeTable("a")}); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took < silent+5*reads/2 || took > silent+3*reads {
			t.Errorf("it took %s", took)
		}
	})
}

// TestExcludedTablesAreLeftOut checks that every listing omits them, and that they are reported once.
func TestExcludedTablesAreLeftOut(t *testing.T) {
	c := comparisonWith(func(model.ChecksumRequest) (model.Checksums, error) {
		return model.Checksums{Tables: []model.TableSize{{TableName: wholeTable("a").TableName}, {TableName: wholeTable("tmp_1").TableName}}, Skipped: []model.SkippedTable{{Table: "s.log", Reason: "x"}}}, nil
	})
	c.opts.Exclude = []string{"s.tmp_*"}
	for range 2 {
		tables, err := c.Tables(t.Context())
		if err != nil || len(tables) != 1 || tables[0].Table != "a" {
			t.Errorf("%+v, %v", tables, err)
		}
	}
	if out := c.Summary(); out.SkippedCount != 2 || out.Skipped[1] != (model.SkippedTable{Table: "s.tmp_1", Reason: "matches the verify.exclude pattern s.tmp_*"}) {
		t.Errorf("%+v", out)
	}
}

func TestCancelledComparisonIsNoSuccess(t *testing.T) {
	table := wholeTable("a").TableName
	primary, replica := comparetest.Tables{table: {1: 1}}, comparetest.Tables{table: {1: 2}}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c := comparisonWith(func(request model.ChecksumRequest) (model.Checksums, error) {
		return primary.Answer(request, 20, func() bool { return false }), nil
	})
	c.opts.SyncTo = func(context.Context, string) error { return nil }
	c.opts.Checksums = func(_ context.Context, chunks []model.Chunk) ([]model.Chunk, error) {
		cancel()
		return replica.Checksums(chunks), nil
	}

	if found, _, err := c.CompareInChunks(ctx, []model.TableRange{wholeTable("a")}, 0); err == nil && len(found) == 0 {
		t.Error("a table that differs was reported as equal")
	}
}
