// Package gossip knows which sidecars are alive and what each last said of its
// node. Reports travel as memberlist broadcasts that every receiver passes on,
// and as a whole in each full exchange between two members, as repair.
//
// Everything here is a hint: members share a key and are not told apart, and a
// report is as old as the way it took. Nothing that destroys data rests on it.
// What the nodes agree on is package gossip/consensus; what they ask each other goes
// through package gossip/peer.
//
// Where to look:
//
//	gossip.go                 the members, and the view of the cluster
//	reports.go                reports published, ordered and passed on
//	start.go, seeds.go        the port is opened, and the configured nodes are joined
//	key.go, keyrotation.go    the shared key, and how it changes
//	portcheck.go                  a test of the ways to another node's port
//	delegate.go, meta.go      what memberlist calls, and carries with a member
//	transport.go, log.go      memberlist's network and log
package gossip
