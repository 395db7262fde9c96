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

// Every simulated node runs the real vip.Manager, and world.checkInvariants fails if two nodes have the address at once.

// hasVirtualIP assumes a kernel that removes an expired address as late as it may.
func (n *node) hasVirtualIP() bool { return time.Since(n.virtualIPExpires) < time.Second }

// fakeAddress is a process's access to the address of its host. A process that was killed changes nothing.
type fakeAddress struct {
	*node
	ctx context.Context //nolint:containedctx // that of the process
}

func (v fakeAddress) Present() (present bool, _ error) {
	v.w.withLock(func() { present = v.hasVirtualIP() })
	return present, nil
}

func (v fakeAddress) Hold(lifetime time.Duration) error { return v.expireAt(time.Now().Add(lifetime)) }
func (v fakeAddress) Remove() error                     { return v.expireAt(time.Time{}) }
func (fakeAddress) Announce() error                     { return nil }

func (v fakeAddress) expireAt(at time.Time) error {
	v.w.withLock(func() {
		if v.ctx.Err() == nil {
			v.virtualIPExpires = at
		}
	})
	return v.ctx.Err()
}

// startVirtualIP runs a manager in the sidecar or the standby process. lastProbe is nil in the latter.
func (n *node) startVirtualIP(ctx context.Context, holder *fence.LeaseHolder, lastProbe *atomic.Pointer[state.Observation]) *vip.Manager {
	standby := lastProbe == nil
	manager := vip.NewManager(vip.Options{
		Address: fakeAddress{n, ctx},
		Lease:   holder.WritableFor,
		Logger:  slog.New(slog.DiscardHandler),
		Role: func() (role vip.Role) {
			if standby || lastProbe.Load() == nil {
				return role
			}
			obs := lastProbe.Load()
			role.ObservedAt = obs.At
			n.w.withLock(func() {
				switch {
				case n.knownRecord != nil && n.knownRecord.Node != n.name, obs.Failure == state.FailureDown && n.down, obs.Reachable && !obs.Writable():
					role.WritablePrimary = state.No
				case obs.Writable():
					role.WritablePrimary = state.Yes
				}
			})
			return role
		},
	})

	n.w.goroutines.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(vip.SyncInterval) {
			n.waitWhileFrozen(standby)
			if !standby || holder.StandsIn() {
				manager.Sync()
			}
		}
	})
	return manager
}
