package compare

import (
	"math"
	"time"

	"resilver/watchdog/model"
)

// window sizes snapshots and chunks so that few chunks have to be read twice.
//
// A live replica reads a chunk one snapshot later than the primary, and a write in between makes the checksums
// differ. The chance of that is proportional to the snapshot's duration and to the chunk's size. The window shrinks
// both while many chunks differ, and grows them again while few do, because small ones cost more statements.
type window struct {
	live bool // the local server keeps applying writes
	step int  // index into windowSteps
	// chunks counts the chunks that were compared at this step, and differ those of them that did not match.
	chunks, differ int
	sawWrites      bool
	// shrunk counts how often the window was too large. Each time doubles the evidence needed to grow it again.
	shrunk int
}

// windowSteps go from the largest window to the smallest. Each is about a third of the one before.
var windowSteps = []struct {
	span time.Duration // of the primary's snapshot
	rows int           // per chunk; 0 lets the primary choose
}{
	{time.Second, 0},
	{400 * time.Millisecond, 0},
	{150 * time.Millisecond, 0},
	{60 * time.Millisecond, 0},
	{25 * time.Millisecond, 0},
	{25 * time.Millisecond, 2000},
	{25 * time.Millisecond, 600},
	{25 * time.Millisecond, 200},
}

// The steps that comparisons start with.
const (
	firstExactStep = 2
	firstLiveStep  = 3
)

// maxShrunk is the highest value of window.shrunk.
const maxShrunk = 5

// newWindow returns the initial duration of snapshots and size of chunks for a comparison. live means that the local
// server keeps applying writes while it is compared.
func newWindow(live bool) window {
	if live {
		return window{live: true, step: firstLiveStep}
	}
	return window{step: firstExactStep}
}

func (w *window) snapshotDuration() time.Duration { return windowSteps[w.step].span }

func (w *window) maxChunkRows() int { return windowSteps[w.step].rows }

// maxAge returns the age up to which checksums that the primary has computed for another replica are likely to match
// the local ones. There is no limit until a chunk has differed, which suggests concurrent writes.
func (w *window) maxAge() time.Duration {
	if !w.sawWrites {
		return math.MaxInt64
	}
	return max(w.snapshotDuration(), 150*time.Millisecond)
}

// adaptTo adjusts the window, which is the duration of snapshots and the size of chunks, to the result of a batch.
// differ is the number of the batch's chunks that did not match. The window shrinks if more than an eighth of the
// chunks differ. It grows after enough chunks with few or no differences. It always grows if the local server does not
// keep applying writes (w.live is false). step is the index into windowSteps with which the batch was requested. A
// batch from an earlier step causes no adjustment.
func (w *window) adaptTo(step int, batch *model.Checksums, differ int) {
	w.sawWrites = w.sawWrites || differ > 0
	if step != w.step { // prefetched before the window last changed
		return
	}
	w.chunks += len(batch.Chunks)
	w.differ += differ

	switch {
	case !w.live: // both servers are at the same position, so the window cannot cause a difference
		w.shrinkBy(-1)
	case len(batch.Chunks) == 0 && batch.RangesDone == 0: // an older primary may spend a short snapshot on metadata
		w.shrinkBy(-1)
	case w.differ >= 2 && 8*w.differ > w.chunks:
		w.shrunk = min(w.shrunk+1, maxShrunk)
		w.shrinkBy(+1)
	case w.chunks >= 40<<w.shrunk && 40*w.differ < w.chunks, w.chunks >= 24 && !w.sawWrites:
		w.shrinkBy(-1)
	}
}

// shrinkBy makes snapshots shorter and chunks smaller by the given number of entries in windowSteps. A negative number
// makes them longer and larger. It also resets the counts of compared and of differing chunks.
func (w *window) shrinkBy(steps int) {
	w.step = min(max(w.step+steps, 0), len(windowSteps)-1)
	w.chunks, w.differ = 0, 0
}
