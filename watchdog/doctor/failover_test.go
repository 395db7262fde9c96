package doctor

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestFailover(t *testing.T) {
	leased := func(timeout string) Failover {
		l := &state.PrimaryLease{FailoverAfter: 10 * time.Second}
		if timeout != "" {
			l.SemiSync = map[string]string{"timeout": timeout}
		}
		return Failover{Auto: true, StandbyRunning: true, Lease: l}
	}
	marks := []string{"account orchestrator"}
	for _, c := range []struct {
		is      Failover
		verdict model.Verdict
		says    string
	}{
		{Failover{}, model.Pass, "never"},
		{Failover{OtherTools: marks}, model.Pass, "account orchestrator"},
		{Failover{Auto: true, StandbyRunning: true, OtherTools: marks}, admin.Warn, "account orchestrator"},
		{Failover{Auto: true, StandbyRunning: true}, admin.Warn, "has not acquired the primary lease"},
		{Failover{Auto: true}, admin.Warn, "no fence process is running on db2"},
		{leased(""), model.Pass, "without semi-sync"},
		{leased("7000"), admin.Warn, "may lose acknowledged writes"},
		{leased("10000"), model.Pass, "no acknowledged write is lost"},
	} {
		var f Findings
		f.checkFailover("db2", c.is, true)
		if requireHints(t, c.says, f); f[len(f)-1].Verdict != c.verdict || !strings.Contains(f[len(f)-1].Text, c.says) {
			t.Errorf("%+v: %+v", c.is, f)
		}
	}
}
