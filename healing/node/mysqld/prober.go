package mysqld

import (
	"context"
	"sync"
	"time"

	"resilver/healing/node/sandbox"
	"resilver/watchdog/state"
)

const (
	// serviceStatusInterval is how often the manager of a dead server is asked, and its log read.
	serviceStatusInterval = 5 * time.Second
	serviceStatusTimeout  = 10 * time.Second
	// primaryDiskInterval is how often the disks of a primary are looked at.
	primaryDiskInterval = 10 * time.Second
)

// Prober looks at the server, and where that tells too little, at what surrounds it. A
// replica that is well costs nothing more.
type Prober struct {
	instance     Instance
	disks        diskMonitor
	serviceProbe asyncProbe[*state.ServiceStatus]

	mu            sync.Mutex
	lastReachable time.Time // when the server last answered
	// Around is what was last seen of a primary's disks, and looked when.
	primaryHost      *state.HostStatus
	primaryCheckedAt time.Time
}

// NewProber makes the one prober of an instance.
func NewProber(of Instance) *Prober { return &Prober{instance: of} }

// Observe is the server's own, with its surroundings where these may tell more.
func (p *Prober) Observe(ctx context.Context) state.Observation {
	obs := p.instance.Server.Observe(ctx)
	p.mu.Lock()
	if obs.Reachable {
		p.lastReachable = obs.At
	}
	well := p.lastReachable
	p.mu.Unlock()
	if !obs.NeedsHostStatus() {
		return obs
	}
	if obs.Reachable && obs.Source() == nil {
		obs.Host = p.primaryHostStatus()
		return obs
	}
	last, _ := p.instance.LastSeenReader.LastSeen() // nothing known: no place to look at
	obs.Host = &state.HostStatus{Disks: p.disks.unhealthyDisks(writtenDirs(&last))}
	if obs.Failure == state.FailureDown {
		// The probe's own time may be over, and a manager that hangs must not take the loop's.
		ctx := context.WithoutCancel(ctx)
		obs.Host.Service, _ = p.serviceProbe.poll(well, serviceStatusInterval, func() *state.ServiceStatus { return p.serviceStatus(ctx, &last) })
	}
	return obs
}

// primaryHostStatus looks at the disks of a primary now and then: nothing else shows that they are full.
func (p *Prober) primaryHostStatus() *state.HostStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.primaryCheckedAt) >= primaryDiskInterval {
		last, _ := p.instance.LastSeenReader.LastSeen()
		p.primaryHost, p.primaryCheckedAt = &state.HostStatus{Disks: p.disks.unhealthyDisks(writtenDirs(&last))}, time.Now()
	}
	return p.primaryHost
}

// serviceStatus asks the manager of a dead server; nil where it does not answer.
func (p *Prober) serviceStatus(ctx context.Context, last *LastSeen) *state.ServiceStatus {
	ctx, cancel := context.WithTimeout(ctx, serviceStatusTimeout)
	defer cancel()
	st, err := p.instance.Service.Status(ctx)
	if err != nil {
		return nil
	}
	m := &state.ServiceStatus{PID: st.PID, Held: st.StartInhibited, StartRefusal: st.StartRefusal, OutOfMemory: st.OutOfMemory, Crashes: st.Crashes, LastExit: st.LastExit}
	if tells, ok := p.instance.Service.(operatorDetector); ok && !st.Running {
		if at, why, err := tells.OperatorActive(ctx); err == nil && at {
			m.ShutdownReason = why
		}
	}

	// A killed server logs nothing, so any error in its log is about something else.
	if m.ShutdownReason == "" && !m.Held && !st.Killed() && last.Datadir != "" {
		log := p.instance.logSinceLastStart(ctx, last.Datadir, last.Paths["log_error"], last.Observation.At)
		if m.LoggedErrors = sandbox.Errors(log); m.Crashes <= 1 { // it may have run for months, with errors of their own
			m.LoggedErrors = sandbox.LastError(log)
		}
	}
	return m
}
