package standby

import (
	"context"
	"time"

	"resilver/gossip/peer"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// Target gives a holder of the primary lease access to the local mysqld and to the other sidecars.
type Target struct {
	*mysql.Server
	*peer.Client
	// LastObservation returns the watchdog's latest probe. It is nil in the standby fence process.
	LastObservation func() state.Observation
	Cluster         model.Cluster // nil in the standby fence process
}

func (f Target) View() state.View {
	if f.Cluster == nil {
		return state.View{}
	}
	return f.Cluster.View()
}

// maxObservationAge is how long the lease holder may reuse a probe of the watchdog.
const maxObservationAge = 1200 * time.Millisecond

// Observe returns the state of the local mysqld. It reuses the sidecar's last probe if that is younger than
// maxObservationAge and found the server writable. Otherwise it probes the server.
func (f Target) Observe(ctx context.Context) state.Observation {
	if f.LastObservation != nil {
		if obs := f.LastObservation(); obs.Writable() && time.Since(obs.At) < maxObservationAge {
			return obs
		}
	}
	return f.Server.Observe(ctx)
}

func (Target) ProcessExited(p proc.Identity) bool { return p.Exited() }

func (Target) Kill(p proc.Identity) error { return p.Kill() }

func (Target) ProbeTCP(ctx context.Context, address string) error {
	return mysql.ProbeTCP(ctx, address)
}
