package mysqld

import (
	"context"
	"sync"
	"time"

	"resilver/healing/node/sandbox"
	"resilver/watchdog/state"
)

const (
	// serviceStatusInterval is how often the service manager and the error log are consulted while mysqld is down.
	serviceStatusInterval = 5 * time.Second
	serviceStatusTimeout  = 10 * time.Second
	// primaryDiskInterval is how often a primary's disks are checked.
	primaryDiskInterval = 10 * time.Second
)

// Prober probes the server. If the result does not explain the server's state, it also checks the disks and the
// service manager. A healthy replica needs none of these extra checks.
type Prober struct {
	instance     Instance
	disks        diskMonitor
	serviceProbe asyncProbe[*state.ServiceStatus]

	mu               sync.Mutex
	lastReachable    time.Time         // when the server last answered
	primaryHost      *state.HostStatus // the cached result of primaryHostStatus
	primaryCheckedAt time.Time         // when primaryHost was determined
}

// NewProber returns a Prober. There should be only one for each instance.
func NewProber(instance Instance) *Prober { return &Prober{instance: instance} }

// Observe probes the server. It adds the state of the disks if the server is a primary, is down or hung, or may have a
// full disk. If the server is down, it also adds what the service manager reports.
func (p *Prober) Observe(ctx context.Context) state.Observation {
	obs := p.instance.Server.Observe(ctx)

	p.mu.Lock()
	if obs.Reachable {
		p.lastReachable = obs.At
	}
	lastReachable := p.lastReachable
	p.mu.Unlock()

	if !obs.NeedsHostStatus() {
		return obs
	}
	if obs.Reachable && obs.Source() == nil {
		obs.Host = p.primaryHostStatus()
		return obs
	}

	last, _ := p.instance.LastSeenReader.LastSeen() // without it, there are just no directories to check
	obs.Host = &state.HostStatus{Disks: p.disks.unhealthyDisks(writtenDirs(&last))}
	if obs.Failure == state.FailureDown {
		// The probe's deadline may have passed already. The query runs in the background, so that a hung service
		// manager does not delay the next probe.
		ctx := context.WithoutCancel(ctx)
		obs.Host.Service, _ = p.serviceProbe.poll(lastReachable, serviceStatusInterval, func() *state.ServiceStatus {
			return p.serviceStatus(ctx, &last)
		})
	}
	return obs
}

// primaryHostStatus returns the disks of a primary that are full, read-only or unresponsive. It caches the result for
// primaryDiskInterval. The disks are polled because nothing else reveals a full disk on a primary.
func (p *Prober) primaryHostStatus() *state.HostStatus {
	p.mu.Lock()
	defer p.mu.Unlock()

	if time.Since(p.primaryCheckedAt) >= primaryDiskInterval {
		last, _ := p.instance.LastSeenReader.LastSeen()
		p.primaryHost = &state.HostStatus{Disks: p.disks.unhealthyDisks(writtenDirs(&last))}
		p.primaryCheckedAt = time.Now()
	}
	return p.primaryHost
}

// serviceStatus returns what the service manager and the error log say about why mysqld is down. It returns nil if the
// service manager does not answer.
func (p *Prober) serviceStatus(ctx context.Context, last *LastSeen) *state.ServiceStatus {
	ctx, cancel := context.WithTimeout(ctx, serviceStatusTimeout)
	defer cancel()

	status, err := p.instance.Service.Status(ctx)
	if err != nil {
		return nil
	}
	result := &state.ServiceStatus{
		PID:          status.PID,
		Held:         status.StartInhibited,
		StartRefusal: status.StartRefusal,
		OutOfMemory:  status.OutOfMemory,
		Crashes:      status.Crashes,
		LastExit:     status.LastExit,
	}
	if detector, ok := p.instance.Service.(operatorDetector); ok && !status.Running {
		if active, reason, err := detector.OperatorActive(ctx); err == nil && active {
			result.ShutdownReason = reason
		}
	}

	// A killed server logs nothing, so any error in its log is about something else.
	if result.ShutdownReason == "" && !result.Held && !status.Killed() && last.Datadir != "" {
		log := p.instance.logSinceLastStart(ctx, last.Datadir, last.Paths["log_error"], last.Observation.At)
		if result.Crashes <= 1 {
			// The server may have run for months, and logged unrelated errors in that time.
			result.LoggedErrors = sandbox.LastError(log)
		} else {
			result.LoggedErrors = sandbox.FirstErrors(log)
		}
	}
	return result
}
