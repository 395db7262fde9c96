package mysqld

import (
	"sync"
	"time"
)

// asyncProbe asks what may never be answered, such as a network file system whose server is
// gone: no deadline ends that. One goroutine at a time does; it ends with its question,
// and nobody waits for it longer than for patience.
type asyncProbe[T any] struct {
	mu              sync.Mutex
	startedAt       time.Time     // of the last question
	done            chan struct{} // closed with its answer; nil: none was asked
	result          T
	resultStartedAt time.Time // when the question was put that got answers; zero: none
}

const asyncProbeWait = 300 * time.Millisecond

// poll returns the last answer, zero for none to a question that was put after since, and
// for how long the present one is open. It is put again where the last is older than every.
func (g *asyncProbe[T]) poll(since time.Time, every time.Duration, look func() T) (got T, open time.Duration) {
	g.mu.Lock()
	if g.done == nil || isClosed(g.done) && (g.startedAt.Before(since) || time.Since(g.startedAt) >= every) {
		began, ended := time.Now(), make(chan struct{})
		g.startedAt, g.done = began, ended
		go func() {
			answer := look()
			g.mu.Lock()
			g.result, g.resultStartedAt = answer, began
			g.mu.Unlock()
			close(ended)
		}()
	}
	ended := g.done
	g.mu.Unlock()
	select {
	case <-ended:
	case <-time.After(asyncProbeWait):
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !isClosed(g.done) {
		open = time.Since(g.startedAt)
	}
	if !g.resultStartedAt.IsZero() && !g.resultStartedAt.Before(since) {
		got = g.result
	}
	return got, open
}

func isClosed(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
