package promotion

import (
	"cmp"
	"fmt"

	"resilver/watchdog/model"
)

// checkLogins fails if another replica's last test login to c has failed. That result may be out of date, so it never
// refuses a replica, and has no effect on who is expected to acknowledge.
func (p *planner) checkLogins(c *Candidate) Finding {
	for _, n := range p.futureReplicas(c) {
		if p.mustBeRepointed(n) {
			c.NoteLogin(n.Name, n.Logins[c.Name])
		}
	}
	return c.LoginFailed
}

// NoteLogin records the outcome of a node's test login to c. An empty outcome means that there was none.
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
			Fix:    fmt.Sprintf("correct the replication password on %s or the account on %[2]s, then run `resilver doctor` on %[2]s to test it again", node, c.Name),
		})
	default:
		c.LoginUntested = cmp.Or(c.LoginUntested, Finding{
			Reason: fmt.Sprintf("the replication login of %s to %s is untested", node, c.Name),
		})
	}
}
