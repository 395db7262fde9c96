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
	rows []run
	run  struct {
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

func rowsOf(set string) (out rows) {
	for interval := range gtidset.Intervals(set) {
		out = append(out, run{modeltest.NameOf(interval.Source.UUID()), int(interval.First), int(interval.Last)})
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
	slices.SortFunc(all, func(x, y run) int { return cmp.Compare(x.from, y.from) })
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
				out = append(out, run{r.writer, r.from, gone.from - 1})
			}
			r.from = gone.to + 1
		}
		if r.from <= r.to {
			out = append(out, r)
		}
	}
	return out
}

func (a rows) hold(b rows) bool { return len(b.without(a)) == 0 }

func (a rows) count() (n int) {
	for _, r := range a {
		n += r.to - r.from + 1
	}
	return n
}

// until is when a trouble ends.
type until struct{ time.Time }

func lasting(d time.Duration) until { return until{time.Now().Add(d)} }
func (u until) lasts() bool         { return time.Now().Before(u.Time) }

// machine is what a node has for failovers.
type machine struct {
	severed, mute until // from all others and their servers; it is heard, and hears no answer
	asleep, hung  until // all of it; its server
	slow          until // its applier stands
	full          until // its disk
	stuck         until // its server cannot be closed
	election      until // of the first node: the group decides nothing
	frozen        [2]until
	astray        time.Time // since when it does not follow the primary
	kills         int

	disk    sync.Mutex // of what follows: holders read it wherever they are
	orders  *fence.LeaseConfig
	slots   [2]fence.HolderState
	standby context.CancelFunc // nil: it does not run
}

func index(standby bool) int { return map[bool]int{true: 1}[standby] }

func (n *node) runs() bool { return !n.down && !n.hung.lasts() && !n.asleep.lasts() }

// serves says that clients can write there. A machine that has slept has a moment to look at its clock.
func (n *node) serves() bool {
	return n.open && !n.hung.lasts() && time.Since(n.asleep.Time) > time.Second
}

func (n *node) stands(standby bool) bool { return n.asleep.lasts() || n.frozen[index(standby)].lasts() }

// thaws returns once a process goes on.
func (n *node) thaws(standby bool) {
	for stands := true; stands && n.w.life.Err() == nil; {
		n.w.mu.Lock()
		stands = n.stands(standby)
		n.w.mu.Unlock()
		if stands {
			time.Sleep(100 * time.Millisecond)
		}
	}
}

func (n *node) process() proc.Identity {
	return proc.Identity{StartTicks: uint64(n.started.UnixNano())}
}

func (w *world) policy() (after time.Duration) {
	w.with(func() { after = w.failsOver })
	return after
}

func (n *node) newHolder(ctx context.Context, standby bool) *fence.LeaseHolder {
	p, drift := process{n, ctx, standby}, float64(int(n.name[2])%3-1)/200 // of its clock
	return fence.NewLeaseHolder(fence.Options{Standby: standby, Node: p, Store: p, OnFenced: func() {}, Logger: slog.New(slog.DiscardHandler),
		Clock: func() time.Duration { return time.Hour + time.Duration(float64(time.Since(n.w.born))*(1+drift)) }})
}

func (n *node) startStandby() {
	ctx, end := context.WithCancel(n.w.life)
	holder := n.newHolder(ctx, true)
	n.disk.Lock()
	n.standby = end
	n.disk.Unlock()
	n.w.running.Go(func() { _ = holder.Run(ctx) })
	n.startVirtualIP(ctx, holder, nil)
}

func (n *node) killStandby(back time.Duration) {
	n.disk.Lock()
	defer n.disk.Unlock()
	if n.standby != nil {
		n.standby()
		n.standby, n.frozen[1] = nil, until{}
		n.w.after(back, n.startStandby)
	}
}

// dies takes a whole machine away.
func (n *node) dies(back time.Duration) {
	n.killServer(back)
	n.killSidecar(back)
	n.killStandby(back)
	n.severed = lasting(back)
}

// goesOn has clients write and replicas receive where no sidecar takes a step, and does what the loops do:
// a server that stays off the primary is made to follow it, and what only it has is archived.
func (w *world) goesOn() {
	for ; w.life.Err() == nil; time.Sleep(250 * time.Millisecond) {
		w.with(func() {
			w.goOn()
			p := w.named(w.record.Node)
			for _, n := range w.nodes {
				own := n.rows.with(n.received).without(p.rows)
				switch off := n != p && (n.source != p || len(own) > 0) && !n.open && n.runs() && n.reaches() && p.serves() && p.reaches() && !n.deaf; {
				case !off:
					n.astray = time.Now()
				case time.Since(n.astray) > 30*time.Second:
					w.archived, n.rows, n.received, n.source, n.halted = w.archived.with(own), n.rows.without(own), nil, p, false
					n.negotiated = n.acknowledges
				}
			}
		})
	}
}

// process is a holder's. One that has ended may run on here, and has no effect.
type process struct {
	*node
	life    context.Context //nolint:containedctx // it is that of the process
	standby bool
}

func (p process) does(do func() error) (err error) {
	time.Sleep(time.Millisecond)
	p.thaws(p.standby)
	p.w.with(func() {
		if err = p.life.Err(); err == nil {
			err = do()
		}
	})
	return err
}

func (p process) Observe(context.Context) (obs state.Observation) {
	_ = p.does(func() error { obs = p.look(); return nil })
	return obs
}

func (p process) ProbeSocket(context.Context) bool { return false }

func (p process) Fence(ctx context.Context) error {
	err := p.does(func() error {
		if !p.runs() || p.stuck.lasts() || ctx.Err() != nil {
			return errLost
		}
		p.w.story = append(p.w.story, p.name+" is fenced")
		p.open, p.shut, p.awaits = false, true, false
		p.disconnects++
		return nil
	})
	if err != nil {
		<-ctx.Done()
	}
	return err
}

func (p process) ProcessExited(id proc.Identity) (gone bool) {
	p.w.with(func() { gone = p.down || p.process() != id })
	return gone
}

func (p process) Kill(id proc.Identity) error {
	return p.does(func() error {
		if p.process() == id && !p.down {
			p.w.story, p.kills = append(p.w.story, p.name+" is killed"), p.kills+1
			p.killServer(6 * time.Second)
		}
		return nil
	})
}

func (p process) Renew(_ context.Context, name, _ string, r model.LeaseRenewal) error {
	var to *sidecar
	err := p.does(func() error {
		n := p.w.named(name)
		switch to = n.sidecar; {
		case p.severed.lasts() || n.severed.lasts() || n.stands(false) || time.Now().Before(p.cut) || time.Now().Before(n.cut) || !p.linkedTo(n):
			return errLost
		case to == nil:
			return fmt.Errorf("dial: %w", syscall.ECONNREFUSED)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err = to.witness.Renew(p.name, r); err != nil {
		err = refusal{err}
	}
	return errors.Join(err, p.does(func() error {
		if p.mute.lasts() {
			return errLost
		}
		return nil
	}))
}

func (p process) ProbeTCP(_ context.Context, name string) error {
	return p.does(func() error {
		switch n := p.w.named(name); {
		case n != p.node && (p.severed.lasts() || n.severed.lasts() || !p.linkedTo(n)), !n.down && !n.runs():
			return errLost
		case n.down:
			return syscall.ECONNREFUSED
		}
		return nil
	})
}

func (p process) onDisk(do func()) {
	p.disk.Lock()
	defer p.disk.Unlock()
	do()
}

func (p process) LoadLeaseConfig() (o *fence.LeaseConfig, err error) {
	p.onDisk(func() { o = p.orders })
	return o, nil
}

func (p process) SaveLeaseConfig(o *fence.LeaseConfig) error {
	return p.does(func() error { p.onDisk(func() { p.orders = o }); return nil })
}

func (p process) Read(standby bool) (s fence.HolderState) {
	p.onDisk(func() { s = p.slots[index(standby)] })
	return s
}

func (p process) Write(standby bool, s fence.HolderState) error {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	if p.life.Err() != nil || p.stands(standby) {
		return errLost
	}
	p.onDisk(func() { p.slots[index(standby)] = s })
	return nil
}

func (p process) StandbyRunning() (runs bool) {
	p.onDisk(func() { runs = p.machine.standby != nil })
	return runs
}
