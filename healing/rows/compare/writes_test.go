package compare

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
)

// busyTable simulates a table under writes on a primary and on a replica that applies them after a delay. Write n
// happens at n times the interval, and changes the row that target returns.
type busyTable struct {
	rows     int
	interval time.Duration
	target   func(write int) (key int)
	lag      time.Duration
	drifted  int // a row that differs on the replica; 0 for none

	began       time.Time
	primaryRead int // rows
}

const (
	rowTime        = time.Microsecond
	statementTime  = 100 * time.Microsecond
	largeChunkRows = 8000
)

func (b *busyTable) position(delay time.Duration) int {
	return max(0, int((time.Since(b.began)-delay)/b.interval))
}

// read returns a range's checksum as of a position, and takes as long as a server would.
func (b *busyTable) read(r model.TableRange, position int, replica bool) model.Chunk {
	after, upto := b.bounds(r)
	last := 0
	for write := position; write > 0 && last == 0; write-- {
		if key := b.target(write); after < key && key <= upto {
			last = write
		}
	}
	time.Sleep(statementTime + time.Duration(upto-after)*rowTime)
	drifted := replica && after < b.drifted && b.drifted <= upto
	return model.Chunk{TableName: r.TableName, After: r.After, Upto: r.Upto, Rows: int64(upto - after), Sum: fmt.Sprint(last, drifted)}
}

func (b *busyTable) bounds(r model.TableRange) (after, upto int) {
	upto = b.rows
	if r.After != nil {
		after, _ = strconv.Atoi(r.After[0])
	}
	if r.Upto != nil {
		upto, _ = strconv.Atoi(r.Upto[0])
	}
	return after, upto
}

func (b *busyTable) queryPrimary(_ context.Context, request model.ChecksumRequest) (out model.Checksums, _ error) {
	time.Sleep(time.Millisecond)
	began, position := time.Now(), b.position(0)
	out.Position = strconv.Itoa(position)
	for _, r := range request.Ranges {
		for last := false; !last; {
			if out.Seconds = time.Since(began).Seconds(); out.Seconds > request.MaxSeconds {
				return out, nil
			}
			chunk := r
			after, upto := b.bounds(r)
			size := tightest(request.MaxRows, largeChunkRows)
			if last = r.SingleChunk || after+size >= upto; !last {
				chunk.Upto = model.Key{strconv.Itoa(after + size)}
			}
			sum := b.read(chunk, position, false)
			out.Chunks, r.After = append(out.Chunks, sum), chunk.Upto
			b.primaryRead += int(sum.Rows)
		}
		out.RangesDone++
	}
	return out, nil
}

func (b *busyTable) syncTo(_ context.Context, position string) error {
	for want, _ := strconv.Atoi(position); b.position(b.lag) < want; {
		time.Sleep(5 * time.Millisecond)
	}
	return nil
}

func (b *busyTable) readReplica(_ context.Context, chunks []model.Chunk) (out []model.Chunk, _ error) {
	time.Sleep(time.Millisecond)
	position := b.position(b.lag)
	for _, c := range chunks {
		out = append(out, b.read(model.TableRange{TableName: c.TableName, After: c.After, Upto: c.Upto}, position, true))
	}
	return out, nil
}

func (b *busyTable) sampleReplica(_ context.Context, chunks []model.Chunk, record func(int, model.Chunk) bool) error {
	for {
		for i, c := range chunks {
			if !record(i, b.read(model.TableRange{TableName: c.TableName, After: c.After, Upto: c.Upto}, b.position(b.lag), true)) {
				return nil
			}
		}
	}
}

// scan compares the whole table, as the scanner does.
func (b *busyTable) scan(t *testing.T) (differ, busy []Difference, took time.Duration) {
	t.Helper()
	b.began = time.Now()
	var c *Comparison
	c = New(Options{Timeout: time.Minute, Logger: slog.New(slog.DiscardHandler), Lags: func() map[string]float64 { return nil },
		AllowAhead: true, Prefetch: true, QueryPrimary: b.queryPrimary, SyncTo: b.syncTo, Checksums: b.readReplica, Sample: b.sampleReplica,
		OnDifference: func(ctx context.Context, found []Difference) error {
			confirmed, unknown, err := c.Pinpoint(ctx, found)
			differ, busy = append(differ, confirmed...), append(busy, unknown...)
			return err
		}})
	if err := c.CompareRanges(t.Context(), []model.TableRange{wholeTable("a")}, time.Time{}); err != nil {
		t.Fatal(err)
	}
	return differ, busy, time.Since(b.began)
}

func TestTableUnderWritesIsReadAboutOnce(t *testing.T) {
	const rows = 6_000_000
	scattered := func(write int) int { return 1 + int(uint64(write)*2654435761%rows) }
	counter := func(int) int { return rows / 2 }

	for name, table := range map[string]busyTable{
		"250 writes a second":               {interval: 4 * time.Millisecond, target: scattered},
		"5,000 writes a second":             {interval: 200 * time.Microsecond, target: scattered},
		"a replica that lags":               {interval: time.Millisecond, target: scattered, lag: 300 * time.Millisecond},
		"one row that changes all the time": {interval: 500 * time.Microsecond, target: counter},
	} {
		for _, drifted := range []int{0, rows/2 + 1} {
			t.Run(fmt.Sprintf("%s, drift at row %d", name, drifted), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					table.rows, table.drifted, table.primaryRead = rows, drifted, 0
					differ, busy, took := table.scan(t)
					t.Logf("%s, %.2f reads of each row", took, float64(table.primaryRead)/rows)

					if float64(table.primaryRead) > 1.3*rows {
						t.Errorf("the primary read %d of %d rows", table.primaryRead, rows)
					}
					if drifted == 0 {
						if len(differ)+len(busy) > 0 || table.lag == 0 && took > 3*rows*rowTime {
							t.Errorf("an equal table took %s; differ: %v, undecided: %v", took, differ, busy)
						}
						return
					}
					if len(differ) != 1 {
						t.Fatalf("found %v, want one range", differ)
					}
					if after, upto := table.bounds(differ[0].Range()); drifted <= after || drifted > upto {
						t.Errorf("found the range from %d to %d", after, upto)
					}
				})
			})
		}
	}
}
