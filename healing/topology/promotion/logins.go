package promotion

import (
	"cmp"
	"fmt"

	"resilver/watchdog/model"
)

// checkLogins fails if a node that would have to replicate from c has failed its last test of the replication login to
// c. It also stores the outcomes of those tests in c. A test may be out of date, so this failure does not rule c out,
// but only ranks it lower. The node also still counts among c's future semi-sync replicas.
func (p *planner) checkLogins(c *Candidate) Finding {
	for _, n := range p.futureReplicas(c) {
		if p.mustBeRepointed(n) {
			c.NoteLogin(n.Name, n.Logins[c.Name])
		}
	}
	return c.LoginFailed
}

// NoteLogin records whether node could log in to c with its replication account. c.LoginFailed keeps the first failed
// login. An empty outcome means that the login was not tested, and c.LoginUntested keeps the first such case.
func (c *Candidate) NoteLogin(node string, outcome model.LoginOutcome) {
	switch outcome {
	case model.LoginOK:
	case model.LoginUnreachable:
		c.LoginFailed = cmp.Or(c.LoginFailed, Finding{
			Reason: fmt.Sprintf("%s cannot connect to %s at %s", node, c.Name, c.Observation.Address),
			Fix:    fmt.Sprintf("correct report_host, report_port, bind_address or the firewall on %[1]s, then run `resilver doctor` on %[1]s", c.Name),
		})
	case model.LoginRefused:
		c.LoginFailed = cmp.Or(c.LoginFailed, Finding{
			Reason: fmt.Sprintf("%s has refused the replication login of %s", c.Name, node),
			Fix:    fmt.Sprintf("correct the replication password or mysql.replication.tls on %s, or the account on %[2]s, then run `resilver doctor` on %[2]s to test it again", node, c.Name),
		})
	default:
		c.LoginUntested = cmp.Or(c.LoginUntested, Finding{
			Reason: fmt.Sprintf("the replication login of %s to %s is untested", node, c.Name),
		})
	}
}
