package compare

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"resilver/watchdog/model"
)

// A hot range, such as a counter row or the end of a table that is appended to, changes between any two reads. A
// live replica still passes through the state that the primary read. The replica therefore samples the range
// continuously from before the primary's read until after it has applied that position, and the range is equal if
// any sample matches.
const (
	maxSampledRows = 2000        // a larger range takes longer to read than one of its states lasts
	maxSampleTime  = time.Second // sampling keeps one of the replica's cores busy
	hotAttempts    = 5
)

// dismissHot removes false differences from found, and returns the rest. They arise in hot key ranges, which clients
// write so often that any two reads differ. It compares the ranges again up to hotAttempts times without a pause. A
// range is removed if any of its local checksums during an attempt matches the primary's. It stops early once the
// checksums no longer change. The caller must still confirm that the returned ranges differ.
func (c *Comparison) dismissHot(ctx context.Context, found []Difference) ([]Difference, error) {
	if c.opts.Sample == nil {
		return found, nil
	}
	for range hotAttempts {
		again, err := c.compareWhileSampling(ctx, found)
		unchanged := slices.EqualFunc(found, again, func(a, b Difference) bool { return a.sameChecksums(b) })
		if err != nil || unchanged {
			return again, err
		}
		found = again
	}
	return found, nil
}

// sampleKey identifies one state of one range.
type sampleKey struct {
	rangeID   string
	rows      int64
	sum       string
	signature string
}

// sampleKeyOf returns a map key that combines a key range's id with the row count and checksum that were read for it.
func sampleKeyOf(rangeID string, c model.Chunk) sampleKey {
	return sampleKey{rangeID, c.Rows, c.Sum, c.ColumnSignature}
}

// compareWhileSampling compares the ranges again, and returns those that still differ. A range that is written
// constantly may match the primary's only for a moment. So a goroutine meanwhile computes the local checksums of the
// small ranges over and over. A range also counts as equal if one of these samples matches the primary's checksum.
func (c *Comparison) compareWhileSampling(ctx context.Context, found []Difference) ([]Difference, error) {
	var chunks []model.Chunk
	var rangeIDs []string
	for i := range found {
		if d := &found[i]; d.Local.Rows >= 0 && d.Local.Rows <= maxSampledRows {
			chunks = append(chunks, d.Primary)
			rangeIDs = append(rangeIDs, d.rangeID())
		}
	}
	if c.opts.Sample == nil || len(chunks) == 0 {
		return c.compareOnce(ctx, Ranges(found))
	}

	samples := map[sampleKey]bool{}
	started, ended := make(chan struct{}), make(chan struct{})
	var stop atomic.Bool
	go func() {
		defer close(ended)
		deadline := time.Now().Add(maxSampleTime)
		err := c.opts.Sample(ctx, chunks, func(i int, sample model.Chunk) bool {
			if len(samples) == 0 {
				close(started)
			}
			samples[sampleKeyOf(rangeIDs[i], sample)] = true
			return !stop.Load() && time.Now().Before(deadline)
		})
		if err != nil { // the ordinary read reports an error that persists
			c.opts.Logger.Debug("cannot sample ranges", "error", err)
		}
	}()

	select {
	case <-started:
	case <-ended:
	}
	again, err := c.compareOnce(ctx, Ranges(found))
	stop.Store(true)
	<-ended

	return slices.DeleteFunc(again, func(d Difference) bool { return samples[sampleKeyOf(d.rangeID(), d.Primary)] }), err
}
