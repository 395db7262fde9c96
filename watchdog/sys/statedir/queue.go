package statedir

import (
	"errors"
	"math"
	"sync"
	"time"
)

// Timeouts for [Queue.Write] and [Reader.Read].
const (
	// ShortTimeout is for operations that the page cache normally serves, and for callers that must not stall.
	ShortTimeout = 250 * time.Millisecond
	// SyncTimeout is for writes that wait for fsync. It leaves room for a disk that is merely busy.
	SyncTimeout = 3 * time.Second
	// NoTimeout waits until the operation ends.
	NoTimeout time.Duration = math.MaxInt64
)

// ErrTimeout means that the caller has stopped waiting for the disk. The operation may still complete.
var ErrTimeout = errors.New("the disk is not responding")

// Queue runs the writes to one file in the background, in order and one at a time. Each write must make all earlier
// ones obsolete, because only the newest waiting write is kept. The zero value is ready to use.
type Queue struct {
	mu      sync.Mutex
	running *queuedWrite // nil while idle
	next    *queuedWrite // nil if none is waiting
}

type queuedWrite struct {
	write     func() error
	startedAt time.Time
	done      chan struct{}
	err       error // set before done is closed
}

// Write queues writeFn, waits for it to run, and returns its result. If a newer function replaces writeFn before it
// starts, Write returns the result of the newer one. Write returns [ErrTimeout] if timeout passes first. It does so at
// once if the function that is running has already taken longer than timeout. After a timeout, writeFn stays queued and
// may still run.
func (q *Queue) Write(timeout time.Duration, writeFn func() error) error {
	queued, stalledFor := q.submit(writeFn)
	if stalledFor >= timeout || !closedWithin(queued.done, timeout) {
		return ErrTimeout
	}
	return queued.err
}

// Submit queues writeFn, and does not wait for it to run. It replaces any queued function that has not started yet.
func (q *Queue) Submit(writeFn func() error) { q.submit(writeFn) }

// submit starts writeFn in the background if the queue is idle. Otherwise writeFn becomes the next function to run, and
// replaces any that was waiting. submit returns the queue entry to wait for. stalledFor is how long the function ahead
// of writeFn has been running.
func (q *Queue) submit(writeFn func() error) (queued *queuedWrite, stalledFor time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.running == nil {
		q.start(&queuedWrite{write: writeFn, done: make(chan struct{})})
		return q.running, 0
	}

	if q.next == nil {
		q.next = &queuedWrite{done: make(chan struct{})}
	}
	q.next.write = writeFn
	return q.next, time.Since(q.running.startedAt)
}

// start runs w in a new goroutine. When w has finished, that goroutine starts the next write, if one is waiting. The
// caller must hold q.mu.
func (q *Queue) start(w *queuedWrite) {
	w.startedAt = time.Now()
	q.running, q.next = w, nil

	go func() {
		w.err = w.write()

		q.mu.Lock()
		defer q.mu.Unlock()
		q.running = nil
		if q.next != nil {
			q.start(q.next)
		}
		close(w.done)
	}()
}

// HasPendingWrites reports whether any submitted write has not completed yet.
func (q *Queue) HasPendingWrites() bool { return q.current() != nil }

// Wait returns once all submitted writes have completed, however long that takes. Call it before other code starts
// using the file that the queue writes.
func (q *Queue) Wait() {
	for w := q.current(); w != nil; w = q.current() {
		<-w.done
	}
}

// current returns the write that is running, or nil if the queue is idle.
func (q *Queue) current() *queuedWrite {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.running
}

// closedWithin waits up to timeout for done to be closed, and reports whether it was.
func closedWithin(done <-chan struct{}, timeout time.Duration) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()

	select {
	case <-done:
		return true
	case <-timer.C:
		return false
	}
}
