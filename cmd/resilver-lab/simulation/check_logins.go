//go:build simulation

package simulation

// maxRefusedLogins is how often docs/failover.md lets one sidecar fail to log in, unless something has changed.
const maxRefusedLogins = 3

// refusedLogin checks that a sidecar does not lock the replication account by trying again and again.
func (n *Node) refusedLogin(from *Node, err error) {
	if from == nil {
		return
	}
	n.c.trace.add(n.Name, "refuses a login of the sidecar on %s: %v", from, err)
	if from.refusals == nil {
		from.refusals = map[*Node]int{}
	}
	if from.refusals[n]++; from.refusals[n] > maxRefusedLogins {
		n.c.Failf("%s has refused %d logins of the sidecar on %s, although nothing has changed", n, from.refusals[n], from)
	}
}

// somethingChanged allows every sidecar to try a refused login again.
func (c *Cluster) somethingChanged() {
	for _, n := range c.Nodes {
		clear(n.refusals)
	}
}
