package doctor

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

const idLogins = "replication-account"

// loginAttempt is the result of logging in from one node to the server of another with the replication account.
type loginAttempt struct {
	model.LoginResult
	from, to string
}

// checkReplicationLogins adds findings on whether the replication account can log in from this node to each peer's
// server, and from each peer to this node's server. Replication needs these logins after a failover. Logins that fail
// in the same way on the same server share one warning.
func (f *Findings) checkReplicationLogins(facts Facts) {
	var attempts []loginAttempt
	for _, p := range facts.Peers {
		if p.Login != nil {
			attempts = append(attempts, loginAttempt{*p.Login, facts.Node, p.Node})
		}
		if p.LoginHere != nil {
			attempts = append(attempts, loginAttempt{*p.LoginHere, p.Node, facts.Node})
		}
	}

	var accepting, failing []string
	var untested []loginAttempt
	for _, attempt := range attempts {
		switch attempt.Outcome {
		case model.LoginOK:
			accepting = append(accepting, attempt.to)
		case model.LoginRefused, model.LoginUnreachable:
			failing = append(failing, attempt.to)
			sameFailure := slices.DeleteFunc(slices.Clone(attempts), func(other loginAttempt) bool {
				return other.to != attempt.to || other.Outcome != attempt.Outcome || other.NoCertificate != attempt.NoCertificate
			})
			if sameFailure[0] == attempt {
				f.warnFailedLogins(sameFailure)
			}
		default:
			untested = append(untested, attempt)
		}
	}

	slices.Sort(accepting)
	accepting = slices.DeleteFunc(slices.Compact(accepting), func(node string) bool { return slices.Contains(failing, node) })
	if len(accepting) > 0 {
		f.Pass(idLogins, "the replication account can log in to %s", joinNames(accepting))
	}
	f.addUntestedLogins(untested)
}

// warnFailedLogins adds one warning for logins that failed in the same way on the same server.
func (f *Findings) warnFailedLogins(logins []loginAttempt) {
	var from []string
	for _, login := range logins {
		from = append(from, login.from)
	}

	first := logins[0]
	effect := fmt.Sprintf("%s could not replicate from %s after a failover", joinNames(from), first.to)
	if first.Outcome == model.LoginUnreachable {
		f.add(idLogins, admin.Warn, first.to, fmt.Sprintf("%s, because its mysqld is unreachable: %s", effect, first.Reason),
			fmt.Sprintf("allow connections from %s to that address; if the address is wrong, set report_host and report_port on %s", joinNames(from), first.to))
		return
	}

	if first.NoCertificate {
		f.add(idLogins, admin.Warn, first.to, fmt.Sprintf("%s, because the login has no client certificate, unlike that of the other replicas: %s", effect, first.Reason),
			model.ClientCertificateFix(joinNames(from)))
		return
	}

	// The hint begins with CREATE USER, because a replicated ALTER USER would stop a replica that lacks the account.
	f.add(idLogins, admin.Warn, first.to, fmt.Sprintf("%s, because it refuses the account %s: %s", effect, first.User, first.Reason),
		"recreate the account on the primary for the hosts of all nodes (the change replicates): "+
			"CREATE USER IF NOT EXISTS …; ALTER USER … IDENTIFIED BY … ACCOUNT UNLOCK; GRANT REPLICATION SLAVE ON *.* TO …")
}

// addUntestedLogins lists the logins that could not be tested. It does not warn, because a healthy cluster can have
// such logins and the operator has nothing to fix.
func (f *Findings) addUntestedLogins(logins []loginAttempt) {
	var descriptions []string
	for _, login := range logins {
		descriptions = append(descriptions, fmt.Sprintf("from %s to %s (%s)", login.from, login.to, login.Reason))
	}
	if len(descriptions) > 0 {
		f.Pass(idLogins, "the replication login could not be tested %s", strings.Join(descriptions, ", "))
	}
}
