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

// newWindow returns a comparison's initial limits on how long the primary reads for one response, and on the rows per
// chunk. The parameter live says whether the local server keeps applying writes while it is compared.
func newWindow(live bool) window {
	if live {
		return window{live: true, step: firstLiveStep}
	}
	return window{step: firstExactStep}
}

// snapshotDuration returns the current limit on how long the primary reads in one consistent snapshot.
func (w *window) snapshotDuration() time.Duration { return windowSteps[w.step].span }

// maxChunkRows returns the current limit on the number of rows that one checksum covers.
func (w *window) maxChunkRows() int { return windowSteps[w.step].rows }

// maxAge returns the age up to which checksums that the primary has computed for another replica are likely to match
// the local ones. There is no limit until a chunk has differed, which suggests concurrent writes.
func (w *window) maxAge() time.Duration {
	if !w.sawWrites {
		return math.MaxInt64
	}
	return max(w.snapshotDuration(), 150*time.Millisecond)
}

// adaptTo adjusts the window after batch, one response of the primary, has been compared. The window limits how long
// the primary reads for a response, and the rows per chunk. It shrinks if more than an eighth of the chunks differ. It
// grows after enough chunks with few or no differences. It always grows if the local server does not keep applying
// writes (w.live is false). The parameter differ is the number of the batch's chunks that did not match. The parameter
// step is the value of w.step when the batch was requested. If w.step has changed since, nothing is adjusted.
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

// shrinkBy moves w.step forward in windowSteps by the given number of steps. Each step makes the primary read for a
// shorter time per response, and in smaller chunks. A negative number does the opposite. It also resets the counts of
// compared and of differing chunks.
func (w *window) shrinkBy(steps int) {
	w.step = min(max(w.step+steps, 0), len(windowSteps)-1)
	w.chunks, w.differ = 0, 0
}
