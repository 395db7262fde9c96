package sidecar

import (
	"runtime"
	"sync"
)

// procLimiter limits Go's scheduler to one core while no data is streaming. An idle sidecar wakes up briefly a few
// dozen times per second, and most of the cost of a wake-up comes from waking other cores to help. A clone, the upload
// of a backup and the unpacking of one get all cores.
type procLimiter struct {
	mu      sync.Mutex
	streams int
}

// limitIfIdle limits the Go runtime to one CPU core, which makes an idle sidecar's wake-ups cheaper. It does nothing
// while data is streaming.
func (l *procLimiter) limitIfIdle() {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.streams == 0 {
		runtime.GOMAXPROCS(1)
	}
}

// useAllCores lets the Go runtime use all CPU cores while data is streaming. The caller calls release when its
// stream ends. After the last stream, the runtime is limited to one core again. Further calls of release do nothing.
func (l *procLimiter) useAllCores() (release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.streams++
	if l.streams == 1 {
		runtime.SetDefaultGOMAXPROCS()
	}

	return sync.OnceFunc(func() {
		l.mu.Lock()
		l.streams--
		l.mu.Unlock()
		l.limitIfIdle()
	})
}
