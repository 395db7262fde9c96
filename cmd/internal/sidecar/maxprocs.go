package sidecar

import (
	"runtime"
	"sync"
)

// procLimiter keeps Go's scheduler on one core while no copy flows: an idle sidecar
// wakes some dozens of times a second for a moment, and what each wake costs
// is mostly other cores being woken to help. A copy has all of them.
type procLimiter struct {
	mu      sync.Mutex
	streams int
}

// limitIfIdle is called when there is nothing yet to be done.
func (c *procLimiter) limitIfIdle() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streams == 0 {
		runtime.GOMAXPROCS(1)
	}
}

// useAllCores gives all cores, until the function it returns is called.
func (c *procLimiter) useAllCores() (end func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streams++; c.streams == 1 {
		runtime.SetDefaultGOMAXPROCS()
	}
	return sync.OnceFunc(func() {
		c.mu.Lock()
		c.streams--
		c.mu.Unlock()
		c.limitIfIdle()
	})
}
