//go:build simulation

package simulation

import "slices"

// Every cluster has one scheduled event, which must move with the primary's role.
const (
	eventName   = "purge_t"
	createEvent = "CREATE EVENT shop." + eventName + " ON SCHEDULE EVERY 1 DAY DO DELETE FROM shop.t WHERE id < 0"
)

// HasEnabledEvent reports whether the server is up, and would run the event. MySQL runs none under super_read_only.
func (n *Node) HasEnabledEvent() bool {
	st, _ := n.Server()
	return !st.SuperReadOnly && slices.Contains(st.EnabledEvents, eventName)
}

// EnableEvent is the step of a manual promotion that moves the event here.
func (n *Node) EnableEvent() {
	n.c.must(n.SQL("SET sql_log_bin = 0", "ALTER EVENT shop."+eventName+" ENABLE"))
}

// checkEventRunsOnce fails if the event is enabled beside the primary's. A failover cannot disable it on the former
// primary, so it counts only once that is writable, or replicates.
func (n *Node) checkEventRunsOnce(writable bool) {
	primary := n.c.Primary()
	if n == primary || !n.HasEnabledEvent() || !primary.HasEnabledEvent() || n.whyNotFenced() != "" {
		return
	}
	st, _ := n.Server()
	if writable || n.replicatingAt.After(primary.madeWritableAt) && !st.SuperReadOnly { // which stops the scheduler
		n.c.Failf("the event is enabled on %s and on the primary %s", n, primary)
	}
}
