// Package state determines a node's role, health and conditions.
//
// [Assess] builds a [State] from an observation of mysqld, the other nodes' reports, the Raft record and a
// [Memory] of earlier passes. Decisions ask the state what the node may be used for ([State.May]) and which
// remedy is next. Class, reason and health are derived for display, metrics and records.
//
// The package does no I/O and reads no clock. It does not evaluate safety checks or choose donors; package
// policy does. Of this module it may import only gtidset and the subpackages of config.
//
// Start with state.go, condition.go and conditiontable.go. Then:
//   - assess.go runs one pass.
//   - detect.go interprets one observation, using errortable.go, errors_*.go and host.go.
//   - fault.go and lag.go track faults and lag over time, and escalation.go picks the next remedy.
//   - topology.go detects servers that are out of place after a change of primary.
//   - report.go, view.go and peer.go exchange states between sidecars, including older releases.
//   - role.go, primary.go and promotion.go determine the primary.
//   - rolechange.go and failover.go define the records of switchovers and failovers.
//   - serving.go answers load balancers, and writes.go explains where writes go.
//   - message.go renders a state as text, and diagnosis.go as class, reason and health.
package state
