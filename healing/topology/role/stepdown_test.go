package role

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// stallAfter is policy.failover_after_stall.
const stallAfter = 30 * time.Second

// impairmentState holds the faults with which a node's mysqld keeps running.
type impairmentState struct {
	diskHung    faultPeriod // no commit completes
	portBlocked faultPeriod // other hosts cannot connect to mysqld
	idleClients faultPeriod // the clients write nothing
	impairedAt  time.Time
	crashes     int
	noLogin     bool // the other sidecars cannot log in
}

// hangDisk stops all commits. The server answers, but cannot be set read-only.
func (n *node) hangDisk(d time.Duration) {
	n.diskHung = activeFor(d)
	n.readOnlyBlocked = activeFor(d)
	n.impairedAt = time.Now()
}

// blockSQLPort cuts the replicas off. Clients keep writing, as local ones would.
func (n *node) blockSQLPort(d time.Duration) {
	n.portBlocked = activeFor(d)
	n.impairedAt = time.Now()
}

// impairments returns what package liveness would report.
func (n *node) impairments() (found []state.Condition) {
	if n.relayDiskFull && !n.down {
		found = append(found, state.Condition{ID: state.DiskFull})
		if n.mariadb {
			found = append(found, state.Condition{ID: state.ProbeTimedOut})
		}
	}
	if n.diskHung.active() {
		found = append(found, state.Condition{ID: state.DiskHung, Since: state.StampOf(n.impairedAt)})
	}
	if n.portBlocked.active() {
		found = append(found, state.Condition{ID: state.SQLPortUnreachable, Since: state.StampOf(n.impairedAt)})
	}
	if n.crashes >= 3 {
		found = append(found, state.Condition{ID: state.CrashLoop})
		if n.down {
			found = append(found, state.Condition{ID: state.ServerDown})
		}
	}
	return found
}

func (s *sidecar) crashLoop() (c state.Condition) {
	s.w.withLock(func() { c = state.State{Conditions: s.impairments()}.Get(state.CrashLoop) })
	return c
}

// probeSQLPort simulates a login at another node's server.
func (s *sidecar) probeSQLPort(ctx context.Context, name string) (reply model.ProbeReply) {
	if (holderProcess{s.node, ctx, false}).ProbeTCP(ctx, name) != nil {
		return model.NoReply
	}
	s.w.withLock(func() {
		switch n := s.w.nodeNamed(name); {
		case n.portBlocked.active():
			reply = model.NoReply
		case n.noLogin:
			reply = model.ReplyWithoutLogin
		case n.writable:
			reply = model.ReplyWritable
		default:
			reply = model.ReplyReadOnly
		}
	})
	return reply
}

func (s *sidecar) InheritedSettings(ctx context.Context) (model.PrimarySettings, error) {
	return s.PrimarySettings(ctx)
}

func (s *sidecar) ReadOnlyAtStart(context.Context, state.Observation) ([]string, error) {
	return nil, nil
}

func (s *sidecar) diskHangs() (hangs bool) {
	s.w.withLock(func() { hangs = s.diskHung.active() })
	return hangs
}

func (s *sidecar) BinlogEnd() (end string, _ error) {
	s.w.withLock(func() { end = s.rows.String() })
	return end, nil
}

func (s *sidecar) BinlogWriteFailed(context.Context) bool { return false }

func (s *sidecar) WaitingCommits(context.Context) (waiting int, err error) {
	err = s.simpleSQLStep("lists its sessions", func() {
		if s.diskHung.active() {
			waiting = 1
		}
	})
	return waiting, err
}

func (s *sidecar) CommittedPosition(context.Context) (position string, err error) {
	err = s.simpleSQLStep("reads its completed commits", func() { position = s.rows.without(s.unanswered).String() })
	return position, err
}

// FinalPosition succeeds only on a read-only server, which is the worst case.
func (s *sidecar) FinalPosition(context.Context) (position string, err error) {
	err = s.sqlStep("reads its final position", func() error {
		position = s.rows.String()
		if s.writable {
			return errors.New("it is writable")
		}
		return nil
	})
	return position, err
}

func TestImpairedPrimaryStepsDown(t *testing.T) {
	for cause, impair := range map[state.ID]func(*node, time.Duration){
		state.DiskHung:           (*node).hangDisk,
		state.SQLPortUnreachable: (*node).blockSQLPort,
	} {
		for _, opts := range []worldOptions{{semiSync: true}, {semiSync: true, nodes: 5, requiredAcks: 2}} {
			withFailover(t, opts, func(w *world) {
				db1 := w.nodes[0]
				w.withLock(func() { impair(db1, time.Minute) })
				next, took := w.awaitWritable(db1, time.Minute)
				time.Sleep(time.Second)
				w.withLock(func() {
					f := w.record.LastFailover()
					if took < stallAfter-time.Second || took > stallAfter+testFailoverAfter || f == nil || f.Cause != cause || !f.Lossless {
						w.fail("%s, %+v: %q is writable after %s: %+v", cause, opts, next, took, f)
					}
				})
				w.awaitHealthy()
			})
		}
	}
}

// The replicas also get there first if a step-down takes longer than the lease.
func TestFailoverOfAnImpairedPrimaryCountsTheWholeOutage(t *testing.T) {
	const hungFor = stallAfter - 10*time.Second
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		db1 := w.nodes[0]
		w.withLock(func() { db1.hangDisk(time.Hour) })
		time.Sleep(hungFor)
		w.withLock(func() { db1.killServer(time.Hour) })

		_, took := w.awaitWritable(db1, time.Minute)
		time.Sleep(time.Second)
		w.withLock(func() {
			f := w.record.LastFailover()
			if f == nil || f.Cause != state.DiskHung || (f.WriteDowntime()-hungFor-took).Abs() > 3*time.Second {
				w.fail("clients waited for %s, but the record is %+v", hungFor+took, f)
			}
		})
	})
}

// TestImpairedPrimaryKeepsItsRole checks that the primary is not even fenced, and that it reports why it does not step
// down.
func TestImpairedPrimaryKeepsItsRole(t *testing.T) {
	const lasts = 3 * stallAfter
	for name, c := range map[string]struct {
		inject func(w *world, db1 *node)
		reason string
	}{
		"it recovers in time": {inject: func(_ *world, db1 *node) { db1.hangDisk(stallAfter - 2*time.Second) }},
		"every disk hangs": {reason: "completes no writes", inject: func(w *world, _ *node) {
			for _, n := range w.nodes {
				n.hangDisk(lasts)
			}
		}},
		"the replicas' disks return first": {reason: "completes no writes", inject: func(w *world, db1 *node) {
			for _, n := range w.nodes {
				n.hangDisk(lasts - testFailoverAfter)
			}
			db1.hangDisk(lasts)
		}},
		"every port is blocked": {reason: "no other node can connect", inject: func(w *world, _ *node) {
			for _, n := range w.nodes {
				n.blockSQLPort(lasts)
				n.prepareRepointErr = errLost
			}
		}},
		"a pause": {reason: "paused", inject: func(w *world, db1 *node) {
			w.pauses = []model.Pause{{By: "ann"}}
			db1.hangDisk(lasts)
		}},
		"commits reach no replica": {reason: "fallen behind", inject: func(_ *world, db1 *node) { db1.blockSQLPort(lasts) }},
		"its sidecar has forgotten their age": {reason: "fallen behind", inject: func(w *world, db1 *node) {
			db1.blockSQLPort(lasts)
			w.schedule(stallAfter/2, func() {
				db1.idleClients = activeFor(lasts - stallAfter/2)
				db1.killSidecar(time.Second)
			})
		}},
		"both replicas have failed as the primary": {reason: "does not get the role back", inject: func(w *world, db1 *node) {
			for _, n := range w.nodes[1:] {
				w.failoverHistory = append(w.failoverHistory, state.RoleChange{From: n.name, Failover: &state.Failover{WritableAt: state.StampOf(time.Now())}})
			}
			db1.hangDisk(lasts)
		}},
	} {
		withFailover(t, worldOptions{}, func(w *world) {
			db1 := w.nodes[0]
			w.withLock(func() { c.inject(w, db1) })
			time.Sleep(2 * stallAfter)
			blocked := state.State{Conditions: w.reconcilerOf("db1").Conditions()}.Get(state.FailoverBlocked)
			time.Sleep(stallAfter)

			primary := w.awaitHealthy()
			w.withLock(func() {
				if primary != "db1" || db1.readOnlyChanged || db1.kills > 0 || !strings.Contains(blocked.Object, c.reason) {
					w.fail("%s: the primary is %s; db1 was fenced: %t; it reports %q", name, primary, db1.readOnlyChanged, blocked.Object)
				}
			})
		})
	}
}

// TestStepDownSurvivesFaults injects a fault at many steps. The world fails if two servers are writable, or if an
// acknowledged row is lost.
func TestStepDownSurvivesFaults(t *testing.T) {
	faults := append(switchoverFaults(),
		injectedFault{name: "recovers", apply: func(w *world, _ *node) {
			w.nodes[0].impairmentState = impairmentState{}
			w.nodes[0].readOnlyBlocked = faultPeriod{}
		}},
		injectedFault{name: "loses db2", apply: func(w *world, _ *node) { w.nodes[1].killHost(20 * time.Second) }},
	)
	for i, fault := range faults {
		for step := 1 + i%7; step < 150; step += 7 {
			withFailover(t, worldOptions{semiSync: true}, func(w *world) {
				db1, steps := w.nodes[0], 0
				w.withLock(func() {
					[]func(time.Duration){db1.hangDisk, db1.blockSQLPort}[step%2](2 * stallAfter)
					w.faultAtStep = func(*node) injectedFault {
						if steps > 0 || w.currentStep == "reads its completed commits" {
							steps++
						}
						if steps != step {
							return injectedFault{}
						}
						return fault
					}
				})
				time.Sleep(2 * stallAfter)
				w.awaitHealthy()
			})
		}
	}
}

func TestSelfFencedPrimaryIsReplaced(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		db1 := w.nodes[0]
		w.withLock(func() { db1.peersCutUntil = time.Now().Add(time.Minute) })
		next, took := w.awaitWritable(db1, time.Minute)
		time.Sleep(time.Second)
		w.withLock(func() {
			if f := w.record.LastFailover(); next == "" || took > 2*testFailoverAfter || f.Cause != state.Fenced || !f.Lossless {
				w.fail("%q is writable after %s: %+v", next, took, f)
			}
		})
		w.awaitHealthy()
	})
}

// TestFencingWithoutEvidenceNeedsAnOverride has replicas whose sidecars cannot read the primary's read_only.
func TestFencingWithoutEvidenceNeedsAnOverride(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		db1 := w.nodes[0]
		w.withLock(func() {
			db1.noLogin = true
			db1.peersCutUntil = time.Now().Add(2 * time.Minute)
		})
		if next, _ := w.awaitWritable(db1, 3*testFailoverAfter); next != "" {
			t.Errorf("%s was promoted without evidence of the fencing", next)
		}

		result, err := w.reconcilerOf("db2").FailOver(w.ctx, model.SwitchoverRequest{By: "ann", Override: []string{guardFenced}})
		if err != nil || result.WriteDowntimeSeconds == nil {
			t.Errorf("the override has promoted no replica: %+v, %v", result, err)
		}
		w.awaitHealthy()
	})
}

func TestUnfencedPrimaryIsNotReplaced(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		db1 := w.nodes[0]
		w.withLock(func() {
			db1.peersCutUntil = time.Now().Add(time.Minute)
			db1.killSidecar(time.Minute)
			db1.killStandby(time.Minute)
		})
		time.Sleep(2 * testFailoverAfter)

		result, err := w.reconcilerOf("db2").FailOver(w.ctx, model.SwitchoverRequest{By: "ann", Override: []string{guardFenced}})
		if err != nil || len(model.Failing(result.Guards)) == 0 {
			t.Errorf("the override replaced a primary that is evidently writable: %+v, %v", result, err)
		}
		if primary := w.awaitHealthy(); primary != "db1" {
			t.Errorf("the primary is %s", primary)
		}
	})
}

// TestCrashLoopMovesTheRoleOncePerNode keeps crashing whichever server is the primary.
func TestCrashLoopMovesTheRoleOncePerNode(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		var primaries []string
		for range 15 {
			w.withLock(func() {
				n := w.nodeNamed(w.record.Node)
				primaries = append(primaries, n.name)
				n.killServer(2 * time.Second)
				w.schedule(time.Second, func() { n.crashes++ })
			})
			time.Sleep(45 * time.Second)
			w.withLock(func() {
				if change := w.record.RoleChange; change != nil && change.Failover != nil {
					w.failoverHistory = append(w.failoverHistory, *change)
					w.nodeNamed(change.From).crashes = 0
				}
			})
		}

		if got, want := fmt.Sprint(primaries), "[db1 db1 db1 db2 db2 db2"+strings.Repeat(" db3", 9)+"]"; got != want {
			t.Errorf("the primaries were %s, want %s", got, want)
		}
		w.awaitHealthy()
	})
}

// TestForcedSwitchoverLosesNothingWithoutLose runs without semi-sync and without a lease, so only the final position can show that nothing is lost.
func TestForcedSwitchoverLosesNothingWithoutLose(t *testing.T) {
	for name, c := range map[string]struct {
		before   func(db1 *node)
		lose     bool
		promoted bool
	}{
		"a healthy primary":                           {before: func(*node) {}, promoted: true},
		"unreplicated commits":                        {before: func(n *node) { n.blockSQLPort(time.Minute) }},
		"unreplicated commits, --lose":                {before: func(n *node) { n.blockSQLPort(time.Minute) }, lose: true, promoted: true},
		"a hung disk":                                 {before: func(n *node) { n.hangDisk(time.Minute) }, promoted: true},
		"a hung disk that returns during the fencing": {before: func(n *node) { n.hangDisk(5 * time.Second); n.readOnlyBlocked = activeFor(time.Minute) }},
		"unknown final position":                      {before: func(n *node) { n.readOnlyBlocked = activeFor(time.Minute) }},
		"unknown final position, --lose":              {before: func(n *node) { n.readOnlyBlocked = activeFor(time.Minute) }, lose: true, promoted: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, worldOptions{})
			w.goroutines.Go(w.runBackground)
			w.withLock(func() {
				w.skipInvariants = c.lose
				c.before(w.nodes[0])
			})
			time.Sleep(2 * time.Second)

			result, err := w.switchover(model.SwitchoverRequest{Force: true, AllowDataLoss: c.lose})
			if promoted := err == nil && result.WriteDowntimeSeconds != nil; promoted != c.promoted {
				t.Errorf("%s: %+v, %v", name, result, err)
			}
			if primary := w.awaitHealthy(); (primary != "db1") != c.promoted {
				t.Errorf("%s: the primary is %s", name, primary)
			}
			w.withLock(func() {
				if w.record.Lease != nil {
					w.fail("%s: the temporary lease is still recorded", name)
				}
			})
		})
	}
}

// TestForceOnADeadPrimaryNeedsLose has no semi-sync, so the last commits are unknown.
func TestForceOnADeadPrimaryNeedsLose(t *testing.T) {
	withFailover(t, worldOptions{}, func(w *world) {
		w.withLock(func() {
			w.pauses = []model.Pause{{By: "ann"}}
			w.nodes[0].killHost(time.Minute)
		})
		time.Sleep(testFailoverAfter)

		result, err := w.reconcilerOf("db2").FailOver(w.ctx, model.SwitchoverRequest{By: "ann", Force: true})
		if failing := model.Failing(result.Guards); err != nil || len(failing) != 1 || failing[0].ID != "acknowledged" {
			t.Errorf("%+v, %v", result, err)
		}
		w.awaitHealthy()
	})
}

// TestForceAfterAnotherFailover stalls the old primary's sidecar until the replicas have replaced it.
func TestForceAfterAnotherFailover(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		db1 := w.nodes[0]
		w.withLock(func() {
			w.faultAtStep = func(n *node) injectedFault {
				if n != db1 || w.record.Stage() != state.StageDemoting || w.currentStep != "reads its completed commits" {
					return injectedFault{}
				}
				return injectedFault{name: "stalls", pause: 2 * testFailoverAfter, apply: func(*world, *node) { db1.hung = activeFor(3 * testFailoverAfter) }}
			}
			w.beforeProposal = func(_, next *state.PrimaryRecord) {
				if next.StepDown() != nil && next.Node != "db1" {
					w.fail("db1 records that %s has stepped down", next.Node)
				}
			}
		})

		if _, err := w.switchover(model.SwitchoverRequest{Force: true}); err == nil {
			t.Error("the switchover has succeeded")
		}
		w.awaitHealthy()
	})
}
