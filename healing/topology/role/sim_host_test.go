package role

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"syscall"
	"time"

	"resilver/healing/topology/fence"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// Each host runs two lease holders: one in the sidecar and one in the standby process. These are their indexes.
const (
	sidecarHolder = 0
	standbyHolder = 1
)

func holderIndex(standby bool) int {
	if standby {
		return standbyHolder
	}
	return sidecarHolder
}

// hostState is the part of a node that failover tests use: its temporary faults and the files of its lease holders.
type hostState struct {
	partitioned     faultPeriod    // the host is isolated from all other sidecars and servers
	repliesLost     faultPeriod    // its lease renewals arrive, but the replies do not
	suspended       faultPeriod    // the whole host is paused
	frozen          [2]faultPeriod // one process is paused; indexed by holderIndex
	hung            faultPeriod    // mysqld does not respond
	applierStalled  faultPeriod    // the applier runs, but makes no progress
	repointDiskFull faultPeriod    // a repoint fails after it has stopped the threads
	readOnlyBlocked faultPeriod    // fencing cannot set mysqld read-only
	leaderless      faultPeriod    // Raft commits nothing; set on db1 for the whole cluster

	offPrimarySince time.Time // since when the node has waited for world.rejoinNodes
	kills           int       // how often a lease holder has killed mysqld

	// diskMu guards the fields below, because the lease holders read them with and without the world's lock.
	diskMu        sync.Mutex
	leaseConfig   *fence.LeaseConfig
	slots         [2]fence.HolderState // indexed by holderIndex
	cancelStandby context.CancelFunc   // nil if the standby process is not running
}

// isFrozen reports whether the standby process, or else the sidecar, is paused.
func (n *node) isFrozen(standby bool) bool {
	return n.suspended.active() || n.frozen[holderIndex(standby)].active()
}

// waitWhileFrozen blocks while the standby process, or else the sidecar, is paused.
func (n *node) waitWhileFrozen(standby bool) {
	for n.w.ctx.Err() == nil {
		n.w.mu.Lock()
		frozen := n.isFrozen(standby)
		n.w.mu.Unlock()
		if !frozen {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// newHolder returns a real lease holder. Its clock drifts by -0.5 %, 0 or 0.5 %, depending on the node's name.
func (n *node) newHolder(ctx context.Context, standby bool) *fence.LeaseHolder {
	process := holderProcess{n, ctx, standby}
	drift := float64(int(n.name[2])%3-1) / 200

	return fence.NewLeaseHolder(fence.Options{
		Standby:  standby,
		Node:     process,
		Store:    process,
		OnFenced: func() {},
		Logger:   slog.New(slog.DiscardHandler),
		Clock: func() time.Duration {
			return time.Hour + time.Duration(float64(time.Since(n.w.createdAt))*(1+drift))
		},
	})
}

func (n *node) startStandby() {
	ctx, cancel := context.WithCancel(n.w.ctx)
	holder := n.newHolder(ctx, true)

	n.diskMu.Lock()
	n.cancelStandby = cancel
	n.diskMu.Unlock()

	n.w.goroutines.Go(func() { _ = holder.Run(ctx) })
	n.startVirtualIP(ctx, holder, nil)
}

// holderProcess gives one lease holder access to its server, its disk and the network. After the process is killed,
// its goroutines may keep running, but their steps have no effect.
type holderProcess struct {
	*node
	ctx     context.Context //nolint:containedctx // It is cancelled when the process is killed.
	standby bool
}

// runStep runs do under the world's lock, unless the process was killed. It first waits while the process is frozen.
func (p holderProcess) runStep(do func() error) (err error) {
	time.Sleep(time.Millisecond)
	p.waitWhileFrozen(p.standby)

	p.w.withLock(func() {
		err = p.ctx.Err()
		if err == nil {
			err = do()
		}
	})
	return err
}

func (p holderProcess) Observe(context.Context) (obs state.Observation) {
	_ = p.runStep(func() error {
		obs = p.observation()
		return nil
	})
	return obs
}

func (p holderProcess) ProbeSocket(context.Context) bool { return false }

func (p holderProcess) CommitsInProgress(context.Context) (waiting int, err error) {
	err = p.runStep(func() error {
		if p.diskHung.active() {
			waiting = 1
		}
		return nil
	})
	return waiting, err
}

// Fence sets the server read-only. If that is impossible, it hangs until ctx is done.
func (p holderProcess) Fence(ctx context.Context) error {
	err := p.runStep(func() error {
		if !p.isResponsive() || p.readOnlyBlocked.active() || ctx.Err() != nil {
			return errLost
		}
		p.w.trace = append(p.w.trace, p.name+" is fenced")
		p.writable = false
		p.readOnlyChanged = true
		p.semiSyncSource = false
		p.disconnects++
		return nil
	})
	if err != nil {
		<-ctx.Done()
	}
	return err
}

func (p holderProcess) ProcessExited(id proc.Identity) (exited bool) {
	p.w.withLock(func() { exited = p.down || p.serverIdentity() != id })
	return exited
}

func (p holderProcess) Kill(id proc.Identity) error {
	return p.runStep(func() error {
		if p.serverIdentity() == id && !p.down {
			p.w.trace = append(p.w.trace, p.name+" is killed")
			p.kills++
			p.killServer(6 * time.Second)
		}
		return nil
	})
}

// voterRefusal is a voter's refusal to renew the lease, as package peer returns it.
type voterRefusal struct{ error }

func (r voterRefusal) Answer() string { return r.Error() }

// Renew sends a lease renewal to the named voter. The request and the reply can each be lost.
func (p holderProcess) Renew(_ context.Context, voterName, _ string, renewal model.LeaseRenewal) (time.Time, error) {
	var target *sidecar
	err := p.runStep(func() error {
		voter := p.w.nodeNamed(voterName)
		partitioned := p.partitioned.active() || voter.partitioned.active() || !p.isLinkedTo(voter)
		peersCut := time.Now().Before(p.peersCutUntil) || time.Now().Before(voter.peersCutUntil)
		if partitioned || peersCut || voter.isFrozen(false) {
			return errLost
		}

		target = voter.sidecar
		if target == nil {
			return fmt.Errorf("dial: %w", syscall.ECONNREFUSED)
		}
		return nil
	})
	if err != nil {
		return time.Time{}, err
	}

	repliedAt := time.Now().Truncate(time.Second)
	if err = target.leaseVoter.Renew(p.name, renewal); err != nil {
		err = voterRefusal{err}
	}

	replyErr := p.runStep(func() error {
		if p.repliesLost.active() {
			return errLost
		}
		return nil
	})
	return repliedAt, errors.Join(err, replyErr)
}

func (p holderProcess) ProbeTCP(_ context.Context, name string) error {
	return p.runStep(func() error {
		target := p.w.nodeNamed(name)
		partitioned := target != p.node && (p.partitioned.active() || target.partitioned.active() || !p.isLinkedTo(target))
		hangs := !target.down && !target.isResponsive()

		switch {
		case partitioned, hangs:
			return errLost
		case target.down:
			return syscall.ECONNREFUSED
		}
		return nil
	})
}

func (p holderProcess) withDiskLock(do func()) {
	p.diskMu.Lock()
	defer p.diskMu.Unlock()
	do()
}

func (p holderProcess) LoadLeaseConfig() (config *fence.LeaseConfig, err error) {
	p.withDiskLock(func() { config = p.leaseConfig })
	return config, nil
}

func (p holderProcess) SaveLeaseConfig(config *fence.LeaseConfig) error {
	return p.runStep(func() error {
		p.withDiskLock(func() { p.leaseConfig = config })
		return nil
	})
}

func (p holderProcess) Read(standby bool) (slot fence.HolderState) {
	p.withDiskLock(func() { slot = p.slots[holderIndex(standby)] })
	return slot
}

func (p holderProcess) Write(standby bool, slot fence.HolderState) error {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	if p.ctx.Err() != nil || p.isFrozen(standby) {
		return errLost
	}

	p.withDiskLock(func() { p.slots[holderIndex(standby)] = slot })
	return nil
}

func (p holderProcess) StandbyRunning() (running bool) {
	p.withDiskLock(func() { running = p.cancelStandby != nil })
	return running
}
