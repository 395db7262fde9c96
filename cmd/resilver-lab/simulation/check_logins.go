//go:build simulation

package simulation

import (
	"errors"
	"slices"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
)

// This file checks "Replication logins" in docs/failover.md: a sidecar does not lock the replication account by trying
// again and again.

// maxRefusedLogins is how many failures in a row the manual says to allow for each node.
const maxRefusedLogins = 5

const errOfflineMode = 3032

// commandsThatLogIn are those after which a sidecar may try a refused login again.
var commandsThatLogIn = []string{"doctor", "rebuild", "rejoin", "drill", "backup", "rollback"}

// checkLogin counts the refusals of the replication account on this server. from is nil for a host without a server.
func (n *Node) checkLogin(from *Node, byIOThread bool, err error) {
	refusal, _ := errors.AsType[*mysqlsim.Error](err)
	isOffline := refusal != nil && refusal.Number == errOfflineMode

	n.refusesAccount = err != nil && !isOffline

	switch {
	case from == nil:
	case err == nil: // it resets the server's count too
		delete(from.refusals, n)
		if byIOThread { // it may be disconnected again before the next check
			from.replicatingAt = machine.Now()
		}
	case isOffline: // the server has accepted the account
	case n.c.m.IsSlow(from.Host, n.Host, sqlPort), n.c.m.IsSlow(n.Host, from.Host, sqlPort):
		// The sidecar may time out before the refusal arrives. The manual states that limit.
	case !byIOThread:
		n.c.trace.add(n.Name, "refuses a login of the sidecar on %s: %v", from, err)
		if from.refusals == nil {
			from.refusals = map[*Node]int{}
		}
		if from.refusals[n]++; from.refusals[n] > maxRefusedLogins {
			n.c.Failf("%s has refused %d logins of the sidecar on %s, although nothing has changed", n, from.refusals[n], from)
		}
	}
}

// allowLoginsAgain is called when the server has restarted or become the primary, or the account on it has changed.
func (n *Node) allowLoginsAgain() {
	for _, from := range n.c.Nodes {
		delete(from.refusals, n)
	}
}

// allowLoginsFor is called before and after an operator's command. `resilver doctor` also has the other sidecars log in
// to this server.
func (n *Node) allowLoginsFor(command string) {
	if slices.Contains(commandsThatLogIn, command) {
		clear(n.refusals)
	}
	if command == "doctor" {
		n.allowLoginsAgain()
	}
}

// AlterReplicationAccount changes the account on this server only. An example of a change is "ACCOUNT LOCK".
func (n *Node) AlterReplicationAccount(change string) error {
	n.c.note("an operator changes the replication account on %s", n)
	defer n.allowLoginsAgain()
	n.refusesAccount = false
	return n.changeLocally("ALTER USER '" + replicationAccount + "'@'%' " + change)
}
