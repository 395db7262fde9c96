// Package vip keeps the virtual IP (node.virtual_ip) on the writable primary, and off every other node. It follows
// the role and the primary lease, and influences neither: a virtual IP that cannot be moved stops no failover.
//
// # Why two nodes do not hold the address
//
//   - A primary that gives up its role removes the address before a successor can be recorded. Package role calls
//     [Manager.Release] for that.
//   - A primary with a lease gives the address a kernel lifetime that ends before the lease does, and no other node is
//     promoted before then. So the kernel removes the address even if every process on the host is dead or frozen.
//     The standby fence process renews the lifetime while the sidecar is away.
//   - A primary without a lease is never failed over, and holds the address without a time limit.
//
// manager.go makes the decisions. host.go, sockets.go and announce.go carry them out.
package vip
