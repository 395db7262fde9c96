package mysqld

import (
	"sync"
	"time"
)

// asyncProbe asks what may never be answered, such as a network file system whose server is
// gone: no deadline ends that. One goroutine at a time does; it ends with its question,
// and nobody waits for it longer than for patience.
type asyncProbe[T any] struct {
	mu    sync.Mutex
	began time.Time     // of the last question
	ended chan struct{} // closed with its answer; nil: none was asked
	got   T
	of    time.Time // when the question was put that got answers; zero: none
}

const patience = 300 * time.Millisecond

// ask returns the last answer, zero for none to a question that was put after since, and
// for how long the present one is open. It is put again where the last is older than every.
func (g *asyncProbe[T]) ask(since time.Time, every time.Duration, look func() T) (got T, open time.Duration) {
	g.mu.Lock()
	if g.ended == nil || closed(g.ended) && (g.began.Before(since) || time.Since(g.began) >= every) {
		began, ended := time.Now(), make(chan struct{})
		g.began, g.ended = began, ended
		go func() {
			answer := look()
			g.mu.Lock()
			g.got, g.of = answer, began
			g.mu.Unlock()
			close(ended)
		}()
	}
	ended := g.ended
	g.mu.Unlock()
	select {
	case <-ended:
	case <-time.After(patience):
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !closed(g.ended) {
		open = time.Since(g.began)
	}
	if !g.of.IsZero() && !g.of.Before(since) {
		got = g.got
	}
	return got, open
}

func closed(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
