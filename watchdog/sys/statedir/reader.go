package statedir

import (
	"sync"
	"time"
)

// firstReadTimeout is the least that a Reader waits while it has no earlier result to fall back on.
const firstReadTimeout = 2 * time.Second

// Reader repeats a read that may hang, and falls back on its last result. It starts no read while an earlier one is
// overdue, so a hung disk does not accumulate threads. The zero value is ready to use.
type Reader[T any] struct {
	mu      sync.Mutex
	started uint64 // the number of reads so far
	overdue int    // reads that have timed out and are still running
	last    T
	lastSeq uint64 // which read returned last; 0 if none has completed
}

// Read calls the function read in the background, and returns its result. If the call takes longer than timeout, Read
// returns [ErrTimeout] and the result of the last call that completed, or the zero value. While a call that has timed
// out is still running, Read starts no new one, and returns in the same way at once. Until the first call has
// completed, the timeout is at least firstReadTimeout.
func (r *Reader[T]) Read(timeout time.Duration, read func() T) (T, error) {
	r.mu.Lock()
	if r.overdue > 0 {
		defer r.mu.Unlock()
		return r.last, ErrTimeout
	}
	if r.lastSeq == 0 {
		timeout = max(timeout, firstReadTimeout)
	}
	r.started++
	seq := r.started
	r.mu.Unlock()

	var result T
	var finished, abandoned bool // guarded by r.mu
	done := make(chan struct{})
	go func() {
		defer close(done)
		value := read()

		r.mu.Lock()
		defer r.mu.Unlock()
		result, finished = value, true
		if seq > r.lastSeq {
			r.last, r.lastSeq = value, seq
		}
		if abandoned {
			r.overdue--
		}
	}()
	closedWithin(done, timeout)

	r.mu.Lock()
	defer r.mu.Unlock()
	if finished {
		return result, nil
	}
	abandoned = true
	r.overdue++
	return r.last, ErrTimeout
}

// Latest calls the function read and returns its result. If the call takes longer than [ShortTimeout], Latest returns
// the result of the last call that completed.
func (r *Reader[T]) Latest(read func() T) T {
	value, _ := r.Read(ShortTimeout, read)
	return value
}
