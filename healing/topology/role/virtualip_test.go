package role

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"resilver/healing/topology/fence"
	"resilver/healing/topology/vip"
	"resilver/watchdog/state"
)

// Every simulated node runs the real vip.Manager, and world.check fails if two nodes have the address at once.

// hasVirtualIP assumes a kernel that removes an expired address as late as it may.
func (n *node) hasVirtualIP() bool { return time.Since(n.virtualIPExpires) < time.Second }

// virtualIP is a process's access to the address of its host. A process that was killed changes nothing.
type virtualIP struct {
	*node
	life context.Context //nolint:containedctx // that of the process
}

func (v virtualIP) Present() (present bool, _ error) {
	v.w.with(func() { present = v.hasVirtualIP() })
	return present, nil
}

func (v virtualIP) Hold(lifetime time.Duration) error { return v.expireAt(time.Now().Add(lifetime)) }
func (v virtualIP) Remove() error                     { return v.expireAt(time.Time{}) }
func (virtualIP) Announce() error                     { return nil }

func (v virtualIP) expireAt(at time.Time) error {
	v.w.with(func() {
		if v.life.Err() == nil {
			v.virtualIPExpires = at
		}
	})
	return v.life.Err()
}

// startVirtualIP runs a manager in the sidecar or the standby process. lastProbe is nil in the latter.
func (n *node) startVirtualIP(ctx context.Context, holder *fence.LeaseHolder, lastProbe *atomic.Pointer[state.Observation]) *vip.Manager {
	standby := lastProbe == nil
	manager := vip.NewManager(vip.Options{
		Address: virtualIP{n, ctx},
		Lease:   holder.WritableFor,
		Logger:  slog.New(slog.DiscardHandler),
		Role: func() (role vip.Role) {
			if standby || lastProbe.Load() == nil {
				return role
			}
			obs := lastProbe.Load()
			role.ObservedAt = obs.At
			n.w.with(func() {
				switch {
				case n.known != nil && n.known.Node != n.name, obs.Failure == state.FailureDown && n.down, obs.Reachable && !obs.Writable():
					role.WritablePrimary = state.No
				case obs.Writable():
					role.WritablePrimary = state.Yes
				}
			})
			return role
		},
	})

	n.w.running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(vip.SyncInterval) {
			n.thaws(standby)
			if !standby || holder.StandsIn() {
				manager.Sync()
			}
		}
	})
	return manager
}
