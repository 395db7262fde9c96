// Package gossip tracks which sidecars are alive and what each last reported about its node. Reports are memberlist
// broadcasts that every receiver forwards. Each full state exchange between two members also carries all reports,
// which makes up for lost broadcasts.
//
// Gossip is only a hint: members share one key and are not authenticated individually, and a report can be stale on
// arrival. No destructive action relies on it.
//
// # The gossip packages
//
// The packages in this directory handle the communication between sidecars:
//   - gossip: membership and status reports, eventually consistent
//   - gossip/consensus: the state agreed through Raft, such as the primary and the rebuild lease
//   - gossip/peer: the TLS port for direct requests, Raft traffic and clone tunnels
//
// They may import watchdog and config packages, but not watchdog/mysql, healing or cmd. Package
// cmd/internal/sidecar connects them to the rest.
//
// # Where to start
//
//   - gossip.go: the members, and the view of the cluster
//   - reports.go: publishing, ordering and forwarding reports
//   - lifecycle.go, seeds.go: opening the port and joining the configured nodes
//   - acceptance.go: whether the other members see this node, as after a change of its address
//   - key.go, keyrotation.go: the shared key and its rotation
//   - portcheck.go: testing connectivity to another node's port
//   - delegate.go: memberlist's callbacks, and member metadata
//   - transport.go, log.go: memberlist's network transport and logging
package gossip
