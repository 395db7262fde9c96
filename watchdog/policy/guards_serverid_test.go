package policy_test

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestServerIDAtTheNextStart checks that nothing is cloned for a server that would restart with another server_id, and
// that the hint names the source of that ID.
func TestServerIDAtTheNextStart(t *testing.T) {
	for name, c := range map[string]struct {
		flavor     string
		now        uint32
		next       policy.NextServerID
		says, cure string // empty: it passes
	}{
		"it stays":             {"mariadb", 2, policy.NextServerID{ID: 2, Source: policy.ByOptionFiles}, "", ""},
		"set by a statement":   {"mariadb", 12, policy.NextServerID{ID: 2, Source: policy.ByOptionFiles}, "server_id 2, but its current server_id is 12", "`server_id=12` to the option file"},
		"on the command line":  {"mariadb", 12, policy.NextServerID{ID: 2, Source: policy.ByCommandLine}, "according to its command line", "`--server_id=12`"},
		"MySQL, a free one":    {"mysql", 12, policy.NextServerID{ID: 2, Source: policy.ByOptionFiles}, "", ""},
		"the primary's":        {"mysql", 12, policy.NextServerID{ID: 1, Source: policy.ByOptionFiles}, "already used by the primary", "`server_id=12` to the option file"},
		"another replica's":    {"mysql", 2, policy.NextServerID{ID: 3, Source: policy.ByPersisted}, "already used by db3", "`SET PERSIST server_id=2`"},
		"taken now, and later": {"mariadb", 3, policy.NextServerID{ID: 3, Source: policy.ByOptionFiles}, "already used by db3", "`SET GLOBAL server_id=N`"},
		"MySQL, shared so far": {"mysql", 3, policy.NextServerID{ID: 3, Source: policy.ByOptionFiles}, "", ""},
		"none":                 {"mysql", 2, policy.NextServerID{Source: policy.ByOptionFiles}, "disables replication", "`server_id=2`"},
		"not known":            {"mysql", 2, policy.NextServerID{Err: "no answer"}, "no answer", "fix that error"},
		"not checked":          {"mysql", 2, policy.NextServerID{}, "not checked", "fix that error"},
	} {
		for _, in := range []policy.Input{Broken(), rollbackInput()} {
			f := in.Facts
			f.Self.Flavor, f.Self.ServerID, f.NextServerID = c.flavor, c.now, c.next
			f.Primary.Observation.ServerID, f.Donors[1].State.Observation.ServerID = 1, 3
			if in.Kind == state.KindRollback && c.next.Source == policy.ByPersisted {
				c.cure = "`resilver rebuild`" // no statement reaches the old datadir
			}
			guards := policy.Decide(in, Now).Guards
			g := guards[slices.IndexFunc(guards, func(g model.Guard) bool { return g.ID == "server-id" })]
			if (g.Verdict == model.Pass) != (c.says == "") || !strings.Contains(g.Reason, c.says) || !strings.Contains(g.Hint, c.cure) {
				t.Errorf("%s, %s: %+v", name, in.Kind, g)
			}
		}
	}
}
