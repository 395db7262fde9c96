// Package model defines the types and interfaces that resilver's packages share: decisions, the rebuild lease,
// history records, and the messages between sidecars. It includes the small computations on them, such as rate
// limits and schema comparison.
//
// It does not talk to servers or peers, and leaves healing decisions to package policy. Of resilver's packages it
// may import only state, series and the config packages.
//
// Many types are stored in Raft or sent to sidecars of other releases. Their JSON names must not change, and
// therefore often differ from the Go names.
//
// Start with [Decision], [Leases], [Record] and [Peers]. switchover.go and failover.go cover role changes.
package model
