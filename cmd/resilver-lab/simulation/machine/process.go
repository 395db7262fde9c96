//go:build simulation

package machine

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"
	"unsafe"
)

// firstPID is above the highest pid of Linux, so that a simulated pid never names a real process.
const firstPID = 5_000_000

// clockTick is the unit of a process's start time in /proc.
const clockTick = 10 * time.Millisecond

// Process is a group of goroutines that can be stopped and killed.
type Process struct {
	Host *Host
	PID  int
	Args []string

	scheduled   unsafe.Pointer // the runtime's record
	parent      *Process       // nil if the test has started it; its end kills this process
	startTicks  uint64
	frozenUntil time.Time
	terminate   context.CancelFunc
	done        chan struct{}
	status      int // -1 if it was killed
	files       map[*os.File]bool
	sockets     map[uintptr]socket // by descriptor
}

// Exec starts the program that args[0] names.
func (h *Host) Exec(args []string, stdout, stderr io.Writer) (*Process, error) {
	program := h.m.Programs[filepath.Base(args[0])]
	if program == nil {
		return nil, fmt.Errorf("execute %s: the simulation has no such program", args[0])
	}
	return h.Spawn(args, func(ctx context.Context) int { return program(ctx, args, stdout, stderr) }), nil
}

// Spawn starts a process, which exits when main returns. SIGTERM cancels ctx.
func (h *Host) Spawn(args []string, main func(ctx context.Context) (status int)) *Process {
	h.m.lastPID++
	p := &Process{
		Host:       h,
		PID:        h.m.lastPID,
		Args:       args,
		startTicks: uint64(h.sinceBoot() / clockTick),
		done:       make(chan struct{}),
		files:      map[*os.File]bool{},
		sockets:    map[uintptr]socket{},
	}
	p.scheduled = simNewProcess(p, unsafe.Pointer(&h.clock))
	h.m.processes[p.PID] = p
	p.Freeze(h.resumesAt.Sub(Now()))

	ctx, cancel := context.WithCancel(context.Background())
	p.terminate = cancel
	defer simEnter(simEnter(p.scheduled))
	go func() { p.exit(main(ctx)) }()
	return p
}

// Done is closed when the process has ended.
func (p *Process) Done() <-chan struct{} { return p.done }

// Wait returns the exit status, which is -1 if the process was killed.
func (p *Process) Wait() int {
	<-p.done
	return p.status
}

// Alive reports whether the process exists. p may be nil.
func (p *Process) Alive() bool { return p != nil && p.Host.m.processes[p.PID] == p }

// Running reports whether the process exists and is not frozen. p may be nil.
func (p *Process) Running() bool { return p.Alive() && !Now().Before(p.frozenUntil) }

// ResumedAt returns when the process last continued after it was frozen.
func (p *Process) ResumedAt() time.Time { return p.frozenUntil }

// Kill is SIGKILL. A process that kills itself must then call [Yield].
func (p *Process) Kill() { p.exit(-1) }

// Terminate is SIGTERM. The goroutines that context.AfterFunc then starts belong to p, and not to the sender.
func (p *Process) Terminate() {
	defer simEnter(simEnter(p.scheduled))
	p.terminate()
}

// Freeze is SIGSTOP, and SIGCONT after d. A process that freezes itself must then call [Yield].
func (p *Process) Freeze(d time.Duration) {
	until := Now().Add(d)
	if d <= 0 || until.Before(p.frozenUntil) {
		return
	}
	p.frozenUntil = until
	simSetStopped(p.scheduled, true)
	After(d, func() { simSetStopped(p.scheduled, !p.Running()) })
}

func (p *Process) signal(signal syscall.Signal) {
	switch signal {
	case 0:
	case syscall.SIGKILL:
		p.Kill()
	case syscall.SIGTERM:
		p.Terminate()
	default:
		panic(fmt.Sprintf("%v is not simulated", signal))
	}
}

// exit does what the kernel does at the end of a process.
func (p *Process) exit(status int) {
	if !p.Alive() {
		return
	}
	delete(p.Host.m.processes, p.PID)
	simSetStopped(p.scheduled, true)
	p.status = status

	Outside(func() {
		for _, descriptor := range slices.Sorted(maps.Keys(p.sockets)) {
			if s := p.sockets[descriptor]; s != nil { // a listener closes its backlog
				_ = s.Close()
			}
		}
		p.closeFiles()
	})
	close(p.done)

	for _, child := range p.Host.processes() {
		if child.parent == p {
			child.Kill()
		}
	}
}

// find returns the process on p's host that has this pid, or nil.
func (p *Process) find(pid int) *Process {
	if other := p.Host.m.processes[pid]; other != nil && other.Host == p.Host {
		return other
	}
	return nil
}

// Parent returns the process that has started p, or nil if the test has.
func (p *Process) Parent() *Process { return p.parent }
