//go:build proof

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"resilver/cmd/resilver-lab/lab"
)

// This file has the faults that `make failovers` and `make soak` share. Each may hit a node that already has another.

// injector injects a fault into a node, and returns the function that lifts it. Processes that it has killed are
// started by [failoverLab.startStoppedPrograms].
type injector func(f *failoverLab, n *lab.Node) (lift func())

type injectedFault struct {
	name        string
	inject      injector
	needsServer bool // it does not apply to an arbiter
	onDisk      bool // it cannot be combined with another fault of the same disk
}

// fatalFaults cause a failover if they last on the primary.
var fatalFaults = []injectedFault{
	{name: "host-dead", inject: killHost},
	{name: "isolated", inject: networkFault((*lab.Cluster).Isolate)},
	{name: "outbound-dropped", inject: dropOutbound},
	{name: "inbound-dropped", inject: dropInbound},
	{name: "host-frozen", inject: freezeHost},
	{name: "mysqld-frozen", inject: freezeFault(lab.Mysqld), needsServer: true},
}

// partialFaults need not cause a failover.
var partialFaults = []injectedFault{
	{name: "mysqld-killed", inject: killFault(lab.Mysqld), needsServer: true},
	{name: "sidecar-killed", inject: killFault(lab.Sidecar)},
	{name: "sidecar-frozen", inject: freezeFault(lab.Sidecar)},
	{name: "supervisor-frozen", inject: freezeFault(lab.Supervisor), needsServer: true},
	{name: "link-cut", inject: cutOneLink},
	{name: "disk-full", inject: fillHostDisk, onDisk: true},
}

func killHost(f *failoverLab, n *lab.Node) func() {
	must(f.t, n.KillAll())
	return func() {}
}

func killFault(p lab.Program) injector {
	return func(f *failoverLab, n *lab.Node) func() {
		_ = n.Kill(f.t.Context(), p) // another fault may have killed it
		return func() {}
	}
}

func freezeFault(programs ...lab.Program) injector {
	return func(_ *failoverLab, n *lab.Node) func() {
		var pids []int
		for _, p := range programs {
			if pid := n.PID(p); pid != 0 && syscall.Kill(pid, syscall.SIGSTOP) == nil {
				pids = append(pids, pid)
			}
		}
		return func() {
			for _, pid := range pids {
				_ = syscall.Kill(pid, syscall.SIGCONT) // it may have been killed
			}
		}
	}
}

func freezeHost(f *failoverLab, n *lab.Node) func() {
	mayStayWritable := func(d time.Duration) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.frozenUntil[n] = time.Now().Add(d)
	}

	mayStayWritable(time.Hour)
	thaw := freezeFault(lab.Sidecar, lab.Supervisor, lab.Mysqld)(f, n)
	return func() {
		thaw()
		mayStayWritable(3 * time.Second) // to notice the expired lease on a busy machine
	}
}

func networkFault(change func(*lab.Cluster, context.Context, *lab.Node) error) injector {
	return func(f *failoverLab, n *lab.Node) func() {
		must(f.t, change(f.Cluster, f.t.Context(), n))
		return f.liftNetworkFaults
	}
}

func (f *failoverLab) liftNetworkFaults() { must(f.t, f.RestoreNetwork(f.t.Context())) }

// peersOf returns the other servers, and then the arbiter.
func (f *failoverLab) peersOf(n *lab.Node) []*lab.Node {
	return slices.DeleteFunc(f.Members(), func(other *lab.Node) bool { return other == n })
}

func dropOutbound(f *failoverLab, n *lab.Node) func() {
	for _, peer := range f.peersOf(n) {
		must(f.t, f.PartitionOneWay(f.t.Context(), n, peer))
	}
	return f.liftNetworkFaults
}

func dropInbound(f *failoverLab, n *lab.Node) func() {
	for _, peer := range f.peersOf(n) {
		must(f.t, f.PartitionOneWay(f.t.Context(), peer, n))
	}
	return f.liftNetworkFaults
}

func cutOneLink(f *failoverLab, n *lab.Node) func() {
	must(f.t, f.Partition(f.t.Context(), n, f.peersOf(n)[0]))
	return f.liftNetworkFaults
}

// fillHostDisk fills the node's own disk.
func fillHostDisk(f *failoverLab, n *lab.Node) func() {
	filler, err := os.CreateTemp(filepath.Dir(n.StateDir()), "filler")
	if err != nil { // it is already full
		return func() {}
	}
	for size, at := int64(8<<30), int64(0); size >= 4096; size /= 2 {
		for unix.Fallocate(int(filler.Fd()), 0, at, size) == nil {
			at += size
		}
	}
	must(f.t, filler.Close())
	return func() { must(f.t, os.Remove(filler.Name())) }
}
