package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"resilver/healing/topology/fence"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// rows are a set of transactions, in order and joined where they can be.
type (
	rows     []rowRange
	rowRange struct {
		writer   string
		from, to int
	}
)

func uuidsOf(names []string) (uuids []string) {
	for _, name := range names {
		uuids = append(uuids, modeltest.UUID(name))
	}
	return uuids
}

func parseRows(set string) (out rows) {
	for interval := range gtidset.Intervals(set) {
		out = append(out, rowRange{modeltest.NameOf(interval.Source.UUID()), int(interval.First), int(interval.Last)})
	}
	return out.with(nil) // a GTID set is sorted by UUID, and rows by number
}

func (a rows) String() string {
	var parts []string
	for _, r := range a {
		parts = append(parts, modeltest.UUID(r.writer)+":"+strconv.Itoa(r.from)+"-"+strconv.Itoa(r.to))
	}
	return strings.Join(parts, ",")
}

func (a rows) with(b rows) (out rows) {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(x, y rowRange) int { return cmp.Compare(x.from, y.from) })
	for _, r := range all {
		if n := len(out) - 1; n >= 0 && out[n].writer == r.writer && r.from <= out[n].to+1 {
			out[n].to = max(out[n].to, r.to)
		} else {
			out = append(out, r)
		}
	}
	return out
}

func (a rows) without(b rows) (out rows) {
	for _, r := range a {
		for _, gone := range b {
			if gone.to < r.from || gone.from > r.to {
				continue
			}
			if gone.from > r.from {
				out = append(out, rowRange{r.writer, r.from, gone.from - 1})
			}
			r.from = gone.to + 1
		}
		if r.from <= r.to {
			out = append(out, r)
		}
	}
	return out
}

func (a rows) contains(b rows) bool { return len(b.without(a)) == 0 }

func (a rows) count() (n int) {
	for _, r := range a {
		n += r.to - r.from + 1
	}
	return n
}

// faultPeriod is when a trouble ends.
type faultPeriod struct{ time.Time }

func activeFor(d time.Duration) faultPeriod { return faultPeriod{time.Now().Add(d)} }
func (u faultPeriod) active() bool          { return time.Now().Before(u.Time) }

// hostState is what a node has for failovers.
type hostState struct {
	partitioned, repliesLost faultPeriod // from all others and their servers; it is heard, and hears no answer
	suspended, hung          faultPeriod // all of it; its server
	applierStalled           faultPeriod // its applier stands
	repointDiskFull          faultPeriod // its disk
	readOnlyBlocked          faultPeriod // its server cannot be closed
	leaderless               faultPeriod // of the first node: the group decides nothing
	frozen                   [2]faultPeriod
	offPrimarySince          time.Time // since when it does not follow the primary
	kills                    int

	diskMu        sync.Mutex // of what follows: holders read it wherever they are
	leaseConfig   *fence.LeaseConfig
	slots         [2]fence.HolderState
	cancelStandby context.CancelFunc // nil: it does not run
}

func holderIndex(standby bool) int { return map[bool]int{true: 1}[standby] }

func (n *node) isResponsive() bool { return !n.down && !n.hung.active() && !n.suspended.active() }

// acceptsWrites says that clients can write there. A machine that has slept has a moment to look at its clock.
func (n *node) acceptsWrites() bool {
	return n.writable && !n.hung.active() && time.Since(n.suspended.Time) > time.Second
}

func (n *node) isFrozen(standby bool) bool {
	return n.suspended.active() || n.frozen[holderIndex(standby)].active()
}

// waitWhileFrozen returns once a process goes on.
func (n *node) waitWhileFrozen(standby bool) {
	for stands := true; stands && n.w.ctx.Err() == nil; {
		n.w.mu.Lock()
		stands = n.isFrozen(standby)
		n.w.mu.Unlock()
		if stands {
			time.Sleep(100 * time.Millisecond)
		}
	}
}

func (n *node) serverIdentity() proc.Identity {
	return proc.Identity{StartTicks: uint64(n.startedAt.UnixNano())}
}

func (w *world) currentFailoverAfter() (after time.Duration) {
	w.withLock(func() { after = w.failoverAfter })
	return after
}

func (n *node) newHolder(ctx context.Context, standby bool) *fence.LeaseHolder {
	p, drift := holderProcess{n, ctx, standby}, float64(int(n.name[2])%3-1)/200 // of its clock
	return fence.NewLeaseHolder(fence.Options{Standby: standby, Node: p, Store: p, OnFenced: func() {}, Logger: slog.New(slog.DiscardHandler),
		Clock: func() time.Duration { return time.Hour + time.Duration(float64(time.Since(n.w.createdAt))*(1+drift)) }})
}

func (n *node) startStandby() {
	ctx, end := context.WithCancel(n.w.ctx)
	holder := n.newHolder(ctx, true)
	n.diskMu.Lock()
	n.cancelStandby = end
	n.diskMu.Unlock()
	n.w.goroutines.Go(func() { _ = holder.Run(ctx) })
	n.startVirtualIP(ctx, holder, nil)
}

func (n *node) killStandby(back time.Duration) {
	n.diskMu.Lock()
	defer n.diskMu.Unlock()
	if n.cancelStandby != nil {
		n.cancelStandby()
		n.cancelStandby, n.frozen[1] = nil, faultPeriod{}
		n.w.schedule(back, n.startStandby)
	}
}

// killHost takes a whole machine away.
func (n *node) killHost(back time.Duration) {
	n.killServer(back)
	n.killSidecar(back)
	n.killStandby(back)
	n.partitioned = activeFor(back)
}

// runBackground has clients write and replicas receive where no sidecar takes a step, and does what the loops do:
// a server that stays off the primary is made to follow it, and what only it has is archived.
func (w *world) runBackground() {
	for ; w.ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
		w.withLock(func() {
			w.advance()
			p := w.nodeNamed(w.record.Node)
			for _, n := range w.nodes {
				own := n.rows.with(n.received).without(p.rows)
				switch off := n != p && (n.source != p || len(own) > 0) && !n.writable && n.isResponsive() && n.sidecarReachable() && p.acceptsWrites() && p.sidecarReachable() && !n.receiverStopped; {
				case !off:
					n.offPrimarySince = time.Now()
				case time.Since(n.offPrimarySince) > 30*time.Second:
					w.archived, n.rows, n.received, n.source, n.replicationStopped = w.archived.with(own), n.rows.without(own), nil, p, false
					n.negotiated = n.semiSyncReplica
				}
			}
		})
	}
}

// holderProcess is a holder's. One that has ended may run on here, and has no effect.
type holderProcess struct {
	*node
	ctx     context.Context //nolint:containedctx // it is that of the process
	standby bool
}

func (p holderProcess) runStep(do func() error) (err error) {
	time.Sleep(time.Millisecond)
	p.waitWhileFrozen(p.standby)
	p.w.withLock(func() {
		if err = p.ctx.Err(); err == nil {
			err = do()
		}
	})
	return err
}

func (p holderProcess) Observe(context.Context) (obs state.Observation) {
	_ = p.runStep(func() error { obs = p.observation(); return nil })
	return obs
}

func (p holderProcess) ProbeSocket(context.Context) bool { return false }

func (p holderProcess) Fence(ctx context.Context) error {
	err := p.runStep(func() error {
		if !p.isResponsive() || p.readOnlyBlocked.active() || ctx.Err() != nil {
			return errLost
		}
		p.w.trace = append(p.w.trace, p.name+" is fenced")
		p.writable, p.readOnlyChanged, p.semiSyncSource = false, true, false
		p.disconnects++
		return nil
	})
	if err != nil {
		<-ctx.Done()
	}
	return err
}

func (p holderProcess) ProcessExited(id proc.Identity) (gone bool) {
	p.w.withLock(func() { gone = p.down || p.serverIdentity() != id })
	return gone
}

func (p holderProcess) Kill(id proc.Identity) error {
	return p.runStep(func() error {
		if p.serverIdentity() == id && !p.down {
			p.w.trace, p.kills = append(p.w.trace, p.name+" is killed"), p.kills+1
			p.killServer(6 * time.Second)
		}
		return nil
	})
}

func (p holderProcess) Renew(_ context.Context, name, _ string, r model.LeaseRenewal) error {
	var to *sidecar
	err := p.runStep(func() error {
		n := p.w.nodeNamed(name)
		switch to = n.sidecar; {
		case p.partitioned.active() || n.partitioned.active() || n.isFrozen(false) || time.Now().Before(p.peersCutUntil) || time.Now().Before(n.peersCutUntil) || !p.isLinkedTo(n):
			return errLost
		case to == nil:
			return fmt.Errorf("dial: %w", syscall.ECONNREFUSED)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err = to.leaseVoter.Renew(p.name, r); err != nil {
		err = voterRefusal{err}
	}
	return errors.Join(err, p.runStep(func() error {
		if p.repliesLost.active() {
			return errLost
		}
		return nil
	}))
}

func (p holderProcess) ProbeTCP(_ context.Context, name string) error {
	return p.runStep(func() error {
		switch n := p.w.nodeNamed(name); {
		case n != p.node && (p.partitioned.active() || n.partitioned.active() || !p.isLinkedTo(n)), !n.down && !n.isResponsive():
			return errLost
		case n.down:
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

func (p holderProcess) LoadLeaseConfig() (o *fence.LeaseConfig, err error) {
	p.withDiskLock(func() { o = p.leaseConfig })
	return o, nil
}

func (p holderProcess) SaveLeaseConfig(o *fence.LeaseConfig) error {
	return p.runStep(func() error { p.withDiskLock(func() { p.leaseConfig = o }); return nil })
}

func (p holderProcess) Read(standby bool) (s fence.HolderState) {
	p.withDiskLock(func() { s = p.slots[holderIndex(standby)] })
	return s
}

func (p holderProcess) Write(standby bool, s fence.HolderState) error {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	if p.ctx.Err() != nil || p.isFrozen(standby) {
		return errLost
	}
	p.withDiskLock(func() { p.slots[holderIndex(standby)] = s })
	return nil
}

func (p holderProcess) StandbyRunning() (runs bool) {
	p.withDiskLock(func() { runs = p.hostState.cancelStandby != nil })
	return runs
}
