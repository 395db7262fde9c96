package role

import (
	"fmt"
	"strings"
	"time"
)

// injectedFault is what goes wrong at one step of a sidecar. The zero value is no fault.
type injectedFault struct {
	name       string                   // for the trace
	apply      func(w *world, at *node) // runs under the world's lock, before the step
	pause      time.Duration            // delays the step
	lost       bool                     // the request does not arrive
	unanswered bool                     // the request takes effect, but its reply does not arrive
	late       bool                     // a proposal takes effect after the proposer has given up
}

// applyFault applies a fault outside any step, and adds it to the trace. The caller holds the lock.
func (w *world) applyFault(fault injectedFault) {
	w.trace = append(w.trace, strings.ToUpper(fault.name))
	fault.apply(w, nil)
}

// faultPeriod holds the time at which a temporary fault ends. The zero value is a fault that has never occurred.
type faultPeriod struct{ time.Time }

func activeFor(d time.Duration) faultPeriod { return faultPeriod{time.Now().Add(d)} }
func (p faultPeriod) active() bool          { return time.Now().Before(p.Time) }

// killServer crashes mysqld, which loses its relay log, and restarts it after the downtime.
func (n *node) killServer(downtime time.Duration) {
	if n.down {
		return
	}
	n.down = true
	n.writable = false
	n.demotionLocked = false
	n.received = nil
	n.hung = faultPeriod{}
	n.w.schedule(downtime, n.startServer)
}

// startServer starts mysqld with the settings of its option file, which treats db1 as the primary.
func (n *node) startServer() {
	isDB1 := n == n.w.nodes[0]
	n.down = false
	n.startedAt = time.Now()
	n.writable = isDB1 && !n.w.autoSetWritable && !n.startsReadOnly && !n.readOnlyOption
	n.readOnlyChanged = false

	n.replicationStopped = false
	n.receiverStopped = false
	n.stopAt = nil

	n.semiSyncSource = n.w.semiSync && isDB1
	n.semiSyncReplica = n.w.semiSync && !isDB1
	n.negotiated = false
	clear(n.acks)
}

// killSidecar kills the sidecar process, and starts a new one after the downtime.
func (n *node) killSidecar(downtime time.Duration) {
	if n.sidecar == nil {
		return
	}
	n.sidecar.cancel()
	n.sidecar = nil
	n.demotionLocked = false
	n.frozen[sidecarHolder] = faultPeriod{}
	n.w.schedule(downtime, n.startSidecar)
}

// killStandby kills the standby process, and starts a new one after the downtime.
func (n *node) killStandby(downtime time.Duration) {
	n.diskMu.Lock()
	defer n.diskMu.Unlock()
	if n.cancelStandby == nil {
		return
	}
	n.cancelStandby()
	n.cancelStandby = nil
	n.frozen[standbyHolder] = faultPeriod{}
	n.w.schedule(downtime, n.startStandby)
}

// killHost powers the host off, and boots it after the downtime.
func (n *node) killHost(downtime time.Duration) {
	n.killServer(downtime)
	n.killSidecar(downtime)
	n.killStandby(downtime)
	n.partitioned = activeFor(downtime)
}

// switchoverFaults returns the faults to inject at the steps of a role change on three nodes. The first four affect
// only the step itself; seeded tests choose them by index.
func switchoverFaults() []injectedFault {
	faults := []injectedFault{
		{name: "pauses", pause: 20 * time.Second},
		{name: "is lost", lost: true},
		{name: "is not answered", unanswered: true},
		{name: "comes late", late: true},
		{name: "all sidecars are isolated", apply: func(w *world, _ *node) {
			for _, n := range w.nodes {
				n.peersCutUntil = time.Now().Add(20 * time.Second)
			}
		}},
	}

	for i := range 3 {
		add := func(name string, apply func(*node)) {
			faults = append(faults, injectedFault{
				name:  fmt.Sprintf("db%d %s", i+1, name),
				apply: func(w *world, _ *node) { apply(w.nodes[i]) },
			})
		}
		add("loses its sidecar", func(n *node) { n.killSidecar(3 * time.Second) })
		add("loses its server", func(n *node) { n.killServer(3 * time.Second) })
		add("is rebooted", func(n *node) {
			n.killSidecar(15 * time.Second)
			n.killServer(5 * time.Second)
		})
		add("is isolated", func(n *node) {
			n.peersCutUntil = time.Now().Add(20 * time.Second)
			n.receiverStalledUntil = n.peersCutUntil
		})
	}
	return faults
}

// nodeFaults returns the faults that can affect n for the duration d. The first seven make a primary unavailable;
// seeded tests choose them by index.
func nodeFaults(w *world, n *node, d time.Duration) []injectedFault {
	fault := func(name string, apply func()) injectedFault {
		return injectedFault{name: fmt.Sprint(n.name, " ", name, " for ", d), apply: func(*world, *node) { apply() }}
	}
	// A fault hits one lease holder only while the other one works. A node without either is not fenced, and the
	// other nodes notice that only after a delay.
	ifHolderWorks := func(otherHolder int, apply func()) func() {
		return func() {
			if n.sidecar != nil && (holderProcess{node: n}).StandbyRunning() && !n.frozen[otherHolder].active() {
				apply()
			}
		}
	}

	return []injectedFault{
		fault("loses its server", func() { n.killServer(d) }),
		fault("is powered off", func() { n.killHost(d) }),
		fault("is partitioned", func() { n.partitioned = activeFor(d) }),
		fault("receives no replies", func() { n.repliesLost = activeFor(d) }),
		fault("loses its peers", func() { n.peersCutUntil = time.Now().Add(d) }),
		fault("is suspended", func() { n.suspended = activeFor(d) }),
		fault("hangs", func() { n.hung = activeFor(d) }),

		fault("cannot be set read-only", func() { n.readOnlyBlocked = activeFor(d) }),
		fault("applies nothing", func() { n.applierStalled = activeFor(d) }),
		fault("receives nothing", func() { n.receiverStalledUntil = time.Now().Add(d) }),
		fault("loses its sidecar", ifHolderWorks(standbyHolder, func() { n.killSidecar(d) })),
		fault("has its sidecar frozen", ifHolderWorks(standbyHolder, func() { n.frozen[sidecarHolder] = activeFor(d) })),
		fault("loses its standby", ifHolderWorks(sidecarHolder, func() { n.killStandby(d) })),
		fault("has its standby frozen", ifHolderWorks(sidecarHolder, func() { n.frozen[standbyHolder] = activeFor(d) })),
		fault("sees an election", func() { w.nodes[0].leaderless = activeFor(d) }),
	}
}
