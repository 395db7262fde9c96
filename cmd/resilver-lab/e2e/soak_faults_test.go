//go:build proof

package e2e

import (
	"resilver/cmd/resilver-lab/lab"
)

// This file has the host, process, network and disk faults that `make soak` adds to those of `make failovers`.

var soakFaults = []injectedFault{
	{name: "power-loss", inject: cutHostPower, onDisk: true},
	{name: "cpu-saturated", inject: saturateHost},
	{name: "supervisor-killed", inject: killFault(lab.Supervisor), needsServer: true},
	{name: "packet-loss", inject: networkFault((*lab.Cluster).LosePackets)},
	{name: "peer-port-blocked", inject: networkFault((*lab.Cluster).BlockPeerPort)},
	{name: "sql-port-blocked-for-nodes", inject: networkFault((*lab.Cluster).BlockSQLPortForNodes), needsServer: true},
	{name: "sql-port-blocked-for-one", inject: blockSQLPortForOne, needsServer: true},
	{name: "disk-failed", inject: failHostDisk, onDisk: true},
	{name: "disk-slow", inject: throttleHostDisk, needsServer: true, onDisk: true},
}

// stallFaults cause a failover only after policy.failover_after_stall.
var stallFaults = []injectedFault{
	{name: "sql-port-blocked", inject: networkFault((*lab.Cluster).BlockSQLPort), needsServer: true},
	{name: "disk-hung", inject: freezeHostDisk, onDisk: true},
}

func cutHostPower(f *failoverLab, n *lab.Node) func() {
	must(f.t, n.PowerCut(f.t.Context()))
	return func() {}
}

func cutSitePower(f *failoverLab, _ *lab.Node) func() {
	for _, n := range f.Members() { // unmounting is slow, and no node may outlive another
		must(f.t, n.KillAll())
	}
	for _, n := range f.Members() {
		must(f.t, n.PowerCut(f.t.Context()))
	}
	return func() {}
}

func saturateHost(f *failoverLab, n *lab.Node) func() {
	stop, err := n.SaturateCPU()
	must(f.t, err)
	return func() { must(f.t, stop()) }
}

func blockSQLPortForOne(f *failoverLab, n *lab.Node) func() {
	must(f.t, f.BlockSQLPortFor(f.t.Context(), n, f.peersOf(n)[0]))
	return f.liftNetworkFaults
}

// failHostDisk causes I/O errors until the host is rebooted.
func failHostDisk(f *failoverLab, n *lab.Node) func() {
	must(f.t, n.FailDisk())
	return func() { must(f.t, n.PowerCut(f.t.Context())) }
}

func freezeHostDisk(f *failoverLab, n *lab.Node) func() {
	must(f.t, n.FreezeDisk())
	return func() { must(f.t, n.ThawDisk()) }
}

func throttleHostDisk(f *failoverLab, n *lab.Node) func() {
	if n.PID(lab.Mysqld) == 0 { // another fault has killed it
		return func() {}
	}
	stop, err := n.ThrottleWrites(slowDiskRate)
	must(f.t, err)
	return func() { must(f.t, stop()) }
}
