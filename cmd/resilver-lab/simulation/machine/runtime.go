//go:build simulation

package machine

import (
	"fmt"
	"time"
	"unsafe"
)

// These functions are in overlay/patches/runtime.go.txt.

//go:linkname simHook runtime.simHook
func simHook(name string) any

//go:linkname simSeed runtime.simSeed
func simSeed(seed uint64)

//go:linkname simTurns runtime.simTurns
func simTurns() uint64

//go:linkname simNow runtime.simNow
func simNow() int64

//go:linkname simNewProcess runtime.simNewProcess
func simNewProcess(owner any, clock unsafe.Pointer) unsafe.Pointer

//go:linkname simEnter runtime.simEnter
func simEnter(process unsafe.Pointer) (previous unsafe.Pointer)

//go:linkname simOwner runtime.simOwner
func simOwner() any

//go:linkname simSetStopped runtime.simSetStopped
func simSetStopped(process unsafe.Pointer, stopped bool)

//go:linkname simYield runtime.simYield
func simYield()

// clock is a host's deviation from the true time. The runtime reads it.
type clock struct {
	offset time.Duration // of the wall clock
	slept  time.Duration // for which the monotonic clock has stood still
}

// Intercept replaces a function in the whole binary. Its name must be a literal, which the overlay looks for. The
// receiver of a method is the first argument.
func Intercept[F any](name string, replace func(real F) F) {
	hook := hookOf[F](name)
	*hook = replace(*hook)
}

func hookOf[F any](name string) *F {
	hook, ok := simHook(name).(*F)
	if !ok {
		panic(fmt.Sprintf("the hook of %s has the type %T, not %T", name, simHook(name), hook))
	}
	return hook
}

// Current returns the calling process, or nil if the caller is the test.
func Current() *Process {
	p, _ := simOwner().(*Process)
	return p
}

// Now returns the true time, which no host's clock has to show.
func Now() time.Time { return time.Unix(0, simNow()).UTC() }

// Outside runs f as if the test had called it. The goroutines and timers that f starts belong to no process.
func Outside(f func()) {
	defer simEnter(simEnter(nil))
	f()
}

// After calls f after a delay, outside any process.
func After(delay time.Duration, f func()) {
	Outside(func() { time.AfterFunc(delay, f) })
}

// Yield lets other goroutines run. If the calling process is stopped, Yield returns when it continues, and if it was
// killed, never.
func Yield() { simYield() }

// event wakes the goroutines that wait for a change. The zero value is ready to use.
type event struct{ changed chan struct{} }

func (e *event) notify() {
	if e.changed != nil {
		close(e.changed)
		e.changed = nil
	}
}

func (e *event) next() <-chan struct{} {
	if e.changed == nil {
		e.changed = make(chan struct{})
	}
	return e.changed
}
