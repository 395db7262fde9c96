package mysqld

import (
	"context"
	"sync"
	"time"

	"resilver/healing/node/sandbox"
	"resilver/watchdog/state"
)

const (
	// managerEvery is how often the manager of a dead server is asked, and its log read.
	managerEvery = 5 * time.Second
	managerLimit = 10 * time.Second
	// primaryEvery is how often the disks of a primary are looked at.
	primaryEvery = 10 * time.Second
)

// Prober looks at the server, and where that tells too little, at what surrounds it. A
// replica that is well costs nothing more.
type Prober struct {
	of      Instance
	disks   diskMonitor
	manager asyncProbe[*state.ServiceStatus]

	mu   sync.Mutex
	well time.Time // when the server last answered
	// Around is what was last seen of a primary's disks, and looked when.
	around *state.HostStatus
	looked time.Time
}

// NewProber makes the one prober of an instance.
func NewProber(of Instance) *Prober { return &Prober{of: of} }

// Observe is the server's own, with its surroundings where these may tell more.
func (p *Prober) Observe(ctx context.Context) state.Observation {
	obs := p.of.Server.Observe(ctx)
	p.mu.Lock()
	if obs.Reachable {
		p.well = obs.At
	}
	well := p.well
	p.mu.Unlock()
	if !obs.NeedsHostStatus() {
		return obs
	}
	if obs.Reachable && obs.Source() == nil {
		obs.Host = p.primary()
		return obs
	}
	last, _ := p.of.LastSeenReader.LastSeen() // nothing known: no place to look at
	obs.Host = &state.HostStatus{Disks: p.disks.unfit(placesOf(&last))}
	if obs.Failure == state.FailureDown {
		// The probe's own time may be over, and a manager that hangs must not take the loop's.
		ctx := context.WithoutCancel(ctx)
		obs.Host.Service, _ = p.manager.ask(well, managerEvery, func() *state.ServiceStatus { return p.managed(ctx, &last) })
	}
	return obs
}

// primary looks at the disks of a primary now and then: nothing else shows that they are full.
func (p *Prober) primary() *state.HostStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.looked) >= primaryEvery {
		last, _ := p.of.LastSeenReader.LastSeen()
		p.around, p.looked = &state.HostStatus{Disks: p.disks.unfit(placesOf(&last))}, time.Now()
	}
	return p.around
}

// managed asks the manager of a dead server; nil where it does not answer.
func (p *Prober) managed(ctx context.Context, last *LastSeen) *state.ServiceStatus {
	ctx, cancel := context.WithTimeout(ctx, managerLimit)
	defer cancel()
	st, err := p.of.Service.Status(ctx)
	if err != nil {
		return nil
	}
	m := &state.ServiceStatus{PID: st.PID, Held: st.StartInhibited, StartRefusal: st.StartRefusal, OutOfMemory: st.OutOfMemory, Crashes: st.Crashes, LastExit: st.LastExit}
	if tells, ok := p.of.Service.(operatorDetector); ok && !st.Running {
		if at, why, err := tells.OperatorActive(ctx); err == nil && at {
			m.ShutdownReason = why
		}
	}

	// A killed server logs nothing, so any error in its log is about something else.
	if m.ShutdownReason == "" && !m.Held && !st.Killed() && last.Datadir != "" {
		log := p.of.logged(ctx, last.Datadir, last.Paths["log_error"], last.Observation.At)
		if m.LoggedErrors = sandbox.Errors(log); m.Crashes <= 1 { // it may have run for months, with errors of their own
			m.LoggedErrors = sandbox.LastError(log)
		}
	}
	return m
}
