// Package policy decides how a node is healed: which remedy is due, whether the safety checks (guards) allow it,
// and which node is the best donor. It also decides which container initializes a new cluster.
//
// Every decision is a pure function of its arguments. The package does no I/O and reads no clock: callers gather
// the [Facts], pass the time, and act on the result. Of resilver's packages it may import only config, state,
// series and model.
//
// Start with [Decide] in decide.go and its [Input]. guardtable.go lists every guard, and guards*.go evaluate them.
// Users see the guards in the order of evaluation, so keep that order. donors.go ranks the donors. Drills, rejoins,
// row repairs, rollbacks, provisioning and --wipe-first each have their own file.
package policy
