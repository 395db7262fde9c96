package mysql

import (
	"strings"
	"testing"

	"resilver/watchdog/state"
)

func TestReusableGTIDs(t *testing.T) {
	const own, other = "3e11fa47-71ca-11e1-9e33-c80aa9429562", "7583e806-e72e-11f1-8eee-02fc00000001"
	mysql := state.Observation{Flavor: flavorMySQL, ServerUUID: own}
	mariadb := state.Observation{Flavor: flavorMariaDB, ServerID: 2}
	for name, c := range map[string]struct {
		self              state.Observation
		set, copied, want string
	}{
		"nothing":                             {mysql, "", other + ":1-9", ""},
		"under this uuid":                     {mysql, other + ":8,\n" + own + ":1-2:tag:5", other + ":1-7", own + ":1-2:tag:5"},
		"under another uuid":                  {mysql, other + ":8", other + ":1-7", ""},
		"nothing on MariaDB":                  {mariadb, "", "0-1-9", ""},
		"above the clone's highest number":    {mariadb, "0-2-10", "0-1-9", "0-2-10"},
		"the clone has reached the number":    {mariadb, "0-2-10", "0-1-10", ""},
		"of another server":                   {mariadb, "0-1-10", "0-1-9", ""},
		"in a domain that the clone lacks":    {mariadb, "7-2-1", "0-1-9", "7-2-1"},
		"only one of two domains is affected": {mariadb, "0-2-10,7-2-3", "0-1-10,7-1-2", "7-2-3"},
	} {
		if got, err := ReusableGTIDs(c.set, c.copied, c.self); err != nil || got != c.want {
			t.Errorf("%s: %q, %v, want %q", name, got, err, c.want)
		}
	}
	for _, self := range []state.Observation{mysql, mariadb} {
		if got, err := ReusableGTIDs(own+":", "0-1-", self); err == nil {
			t.Errorf("half a set: %q", got)
		}
	}
}

// In the primary's own domain the hint is to wait, and never to set a sequence number by hand. In other domains it is
// the reverse.
func TestAdvanceSequenceHint(t *testing.T) {
	for name, c := range map[string]struct{ set, executed, domain, says, never string }{
		"the primary's domain":            {"0-2-12", "0-1-9", "0", "clears automatically once the primary has written 3 more transaction(s) in domain 0", "gtid_seq_no"},
		"another domain":                  {"99-2-2", "0-1-9", "0", "gtid_domain_id=99; SET gtid_seq_no=2;", "clears"},
		"the primary's former domain":     {"99-2-7", "0-1-9,99-1-2", "0", "gtid_domain_id=99; SET gtid_seq_no=7;", "clears"},
		"a new primary's domain":          {"1-2-7", "1-2-5", "1", "clears automatically once the primary has written 2 more", "gtid_seq_no"},
		"both":                            {"0-2-12,99-2-2", "0-1-9", "0", "gtid_seq_no=2;", "clears automatically"},
		"an older sidecar":                {"0-2-12", "0-1-9", "", "clears automatically", "gtid_seq_no"},
		"just promoted":                   {"0-2-12", "0-3-9", "", "clears automatically", "gtid_seq_no"},
		"an older sidecar, unused domain": {"99-2-2", "0-1-9", "", "gtid_seq_no=2;", "clears"},
	} {
		got, err := AdvanceSequenceHint(c.set, state.Observation{ServerID: 1, Executed: c.executed, Domain: c.domain})
		if err != nil || !strings.Contains(got, c.says) || strings.Contains(got, c.never) {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}
