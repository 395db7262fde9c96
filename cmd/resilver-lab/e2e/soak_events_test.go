//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// This file lists what can happen in a round of `make soak`: faults, and an operator's routine work.

// eventClass decides how an event is planned and lifted.
type eventClass int

const (
	classMachine     eventClass = iota // a fault of a host, process, network or disk
	classStall                         // such a fault that resilver tolerates for a minute
	classReplication                   // one of lab.Faults
	classDump
	classOperation
)

// eventTarget says which nodes an event applies to.
type eventTarget int

const (
	targetMember eventTarget = iota
	targetServer
	targetReplica
	targetPrimary
)

type soakEvent struct {
	name   string
	class  eventClass
	target eventTarget
	engine string // empty: both
	onDisk bool   // see injectedFault
	start  func(r *soakRound, n *lab.Node) (end func())
}

// endsWithServers reports whether the event can only be ended once the servers run again.
func (e soakEvent) endsWithServers() bool {
	return e.class == classReplication || e.class == classOperation
}

func machineEvents(class eventClass, faults ...injectedFault) (events []soakEvent) {
	for _, fault := range faults {
		event := soakEvent{name: fault.name, class: class, onDisk: fault.onDisk}
		event.start = func(r *soakRound, n *lab.Node) func() { return fault.inject(r.failoverLab, n) }
		if fault.needsServer {
			event.target = targetServer
		}
		events = append(events, event)
	}
	return events
}

// anytimeEvents can start while the cluster has another fault.
func anytimeEvents() []soakEvent {
	return slices.Concat(
		machineEvents(classMachine, slices.Concat(fatalFaults, partialFaults, soakFaults)...),
		machineEvents(classStall, stallFaults...),
		[]soakEvent{
			operationEvent("switchover", targetReplica, func(ctx context.Context, _ *soakRound, n *lab.Node) error {
				return n.RunResilver(ctx, "switch", n.Name)
			}),
			operationEvent("restart", targetServer, func(ctx context.Context, _ *soakRound, n *lab.Node) error {
				return n.RunResilver(ctx, "restart", n.Name)
			}),
			operationEvent("restart-all", targetServer, func(ctx context.Context, _ *soakRound, n *lab.Node) error {
				return n.RunResilver(ctx, "restart", "--all")
			}),
			operationEvent("shutdown", targetServer, func(ctx context.Context, _ *soakRound, n *lab.Node) error {
				return n.StopServer(ctx)
			}),
			operationEvent("ddl", targetPrimary, alterAccounts),
		})
}

// operationEvent runs in the background, so that a fault can interrupt it. It may fail only if it overlaps with
// another event.
func operationEvent(name string, target eventTarget, run func(context.Context, *soakRound, *lab.Node) error) soakEvent {
	start := func(r *soakRound, n *lab.Node) func() {
		result := make(chan error, 1)
		go func() {
			ctx, cancel := context.WithTimeout(r.ctx, recoveryLimit)
			defer cancel()
			result <- run(ctx, r, n)
		}()

		return func() {
			err := <-result
			if len(r.plan) == 1 {
				must(r.t, err)
			} else if err != nil {
				r.t.Logf("%s on %s: %v", name, n.Name, err)
				r.counts.add("operations refused or interrupted")
			}
		}
	}
	return soakEvent{name: name, class: classOperation, target: target, start: start}
}

// alterAccounts rebuilds the table that the clients update. It uses their account, because MariaDB would let root
// write to a former primary.
func alterAccounts(ctx context.Context, r *soakRound, n *lab.Node) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	_, err := r.pools[n].ExecContext(ctx, fmt.Sprintf("ALTER TABLE lab.accounts ADD COLUMN added_%d INT, FORCE", r.columns.Add(1)))
	return err
}

// blockAlterWithDump keeps a transaction open on a replica, as mysqldump --single-transaction does. The SQL thread
// then waits for its metadata lock.
func blockAlterWithDump(r *soakRound, n *lab.Node) func() {
	dump, err := r.pools[n].BeginTx(r.ctx, &sql.TxOptions{ReadOnly: true})
	must(r.t, err)
	_, err = dump.ExecContext(r.ctx, "SELECT COUNT(*) FROM lab.accounts")
	must(r.t, err)
	must(r.t, alterAccounts(r.ctx, r, r.roles[0]))

	return func() { _ = dump.Rollback() } // its session may have been killed
}

// unsuitableFaults are the faults of lab.Faults that no round injects.
var unsuitableFaults = []string{
	"source-full",      // leaves no connection with which to lift it
	"receiver-gave-up", // stops the primary, which now switches over, so that the replica never gives up
}

func replicationEvent(fault lab.Fault) soakEvent {
	start := func(r *soakRound, n *lab.Node) func() {
		lift, err := r.InjectTemporaryFault(r.ctx, n, fault.Name)
		must(r.t, err)
		r.brokenAt[n] = time.Now()

		return func() {
			must(r.t, lab.Poll(r.ctx, recoveryLimit, time.Second, fault.Name+" to be lifted", func(ctx context.Context) (bool, string) {
				err := lift(ctx)
				return err == nil, fmt.Sprint(err)
			}))
		}
	}
	return soakEvent{name: fault.Name, class: classReplication, target: targetReplica, engine: fault.OnlyEngine, start: start}
}
