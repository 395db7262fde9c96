package doctor

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

const idLogins = "replication-account"

// loginAttempt is a login of one node at the server of another.
type loginAttempt struct {
	model.LoginResult
	from, to string
}

// checkReplicationLogins is whether the nodes could follow each other after a failover: this one each of the
// others, and they this one. A server is named once, however many it turns away.
func (f *Findings) checkReplicationLogins(facts Facts) {
	var all []loginAttempt
	for _, p := range facts.Peers {
		if p.Login != nil {
			all = append(all, loginAttempt{*p.Login, facts.Node, p.Node})
		}
		if p.LoginHere != nil {
			all = append(all, loginAttempt{*p.LoginHere, p.Node, facts.Node})
		}
	}
	var in, bad []string
	var untried []loginAttempt
	for _, t := range all {
		switch t.Outcome {
		case model.LoginOK:
			in = append(in, t.to)
		case model.LoginRefused, model.LoginUnreachable:
			alike := slices.DeleteFunc(slices.Clone(all), func(o loginAttempt) bool { return o.to != t.to || o.Outcome != t.Outcome })
			if bad = append(bad, t.to); alike[0] == t {
				f.warnFailedLogins(alike)
			}
		default:
			untried = append(untried, t)
		}
	}
	slices.Sort(in)
	if in = slices.DeleteFunc(slices.Compact(in), func(at string) bool { return slices.Contains(bad, at) }); len(in) > 0 {
		f.Pass(idLogins, "the replication account can log in to %s", joinNames(in))
	}
	f.addUntestedLogins(untried)
}

// warnFailedLogins is a server at which these logins have come to the same end.
func (f *Findings) warnFailedLogins(logins []loginAttempt) {
	var from []string
	for _, t := range logins {
		from = append(from, t.from)
	}
	t := logins[0]
	after := fmt.Sprintf("%s could not replicate from %s after a failover", joinNames(from), t.to)
	if t.Outcome == model.LoginUnreachable {
		f.add(idLogins, admin.Warn, t.to, fmt.Sprintf("%s, because its mysqld is unreachable: %s", after, t.Reason),
			fmt.Sprintf("allow connections from %s to that address; if the address is wrong, set report_host and report_port on %s", joinNames(from), t.to))
		return
	}
	// An ALTER USER alone would stop the applier of a replica that lacks the account.
	f.add(idLogins, admin.Warn, t.to, fmt.Sprintf("%s, because it refuses the account %s: %s", after, t.User, t.Reason),
		"recreate the account on the primary for the hosts of all nodes (the change replicates): "+
			"CREATE USER IF NOT EXISTS …; ALTER USER … IDENTIFIED BY … ACCOUNT UNLOCK; GRANT REPLICATION SLAVE ON *.* TO …")
}

// addUntestedLogins is no warning: a sound cluster has such logins, and nothing would end it.
func (f *Findings) addUntestedLogins(logins []loginAttempt) {
	var said []string
	for _, t := range logins {
		said = append(said, fmt.Sprintf("from %s to %s (%s)", t.from, t.to, t.Reason))
	}
	if len(said) > 0 {
		f.Pass(idLogins, "the replication login could not be tested %s", strings.Join(said, ", "))
	}
}
