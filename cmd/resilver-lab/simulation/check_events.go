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
// primary, so it counts only if that is writable. Otherwise it is checked once the cluster is healthy.
func (n *Node) checkEventRunsOnce(writable bool) {
	primary := n.c.Primary()
	if n == primary || !n.HasEnabledEvent() || !primary.HasEnabledEvent() || n.whyNotFenced() != "" {
		return
	}
	if writable {
		n.c.Failf("the event is enabled on %s and on the primary %s", n, primary)
	}
}
