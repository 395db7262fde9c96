package mysqld

import (
	"sync"
	"time"
)

// asyncProbeWait is the longest that a caller of asyncProbe.poll waits for a running check.
const asyncProbeWait = 300 * time.Millisecond

// asyncProbe runs a check that may block forever and cannot be cancelled, such as a system call on a network file
// system whose server is down. The check runs in a goroutine, and at most one runs at a time.
type asyncProbe[T any] struct {
	mu              sync.Mutex
	startedAt       time.Time     // of the latest check
	done            chan struct{} // closed when the latest check returns; nil before the first check
	result          T             // of the last check that has returned
	resultStartedAt time.Time     // when that check started; zero if none has returned
}

// poll returns the latest result of check, which runs in the background. It starts a new check if none is running and
// the last one is stale. A check is stale if it started before the time notBefore, or if its age has reached interval.
// poll waits for a running check for at most asyncProbeWait.
//
// The result is the zero value unless it comes from a check that started at or after notBefore. If a check is still
// running, pendingFor is how long it has been running.
func (p *asyncProbe[T]) poll(notBefore time.Time, interval time.Duration, check func() T) (result T, pendingFor time.Duration) {
	p.mu.Lock()
	isStale := p.startedAt.Before(notBefore) || time.Since(p.startedAt) >= interval
	if p.done == nil || isClosed(p.done) && isStale {
		p.startLocked(check)
	}
	done := p.done
	p.mu.Unlock()

	select {
	case <-done:
	case <-time.After(asyncProbeWait):
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if !isClosed(p.done) {
		pendingFor = time.Since(p.startedAt)
	}
	if !p.resultStartedAt.IsZero() && !p.resultStartedAt.Before(notBefore) {
		result = p.result
	}
	return result, pendingFor
}

// startLocked runs check in a goroutine that stores the result. The caller holds p.mu.
func (p *asyncProbe[T]) startLocked(check func() T) {
	startedAt := time.Now()
	done := make(chan struct{})
	p.startedAt = startedAt
	p.done = done

	go func() {
		result := check()

		p.mu.Lock()
		p.result = result
		p.resultStartedAt = startedAt
		p.mu.Unlock()
		close(done)
	}()
}

func isClosed(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
