package historyloss

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestAcceptListsNodesThatNeedAnUpgrade(t *testing.T) {
	now := state.StampOf(time.Now())
	for name, c := range map[string]struct {
		positionAt state.Stamp
		entry      model.Divergence
		upgrade    string
		incomplete bool
	}{
		"no older release":                       {now, model.Divergence{}, "", false},
		"older Raft leader":                      {state.Stamp{}, model.Divergence{}, "db2", true},
		"older node with discarded transactions": {now, model.Divergence{OlderRelease: true}, "db3", true},
		"older node that reports its own loss":   {state.Stamp{}, model.Divergence{OlderRelease: true, ReportsLoss: true}, "db2 db3", false},
	} {
		c.entry.Node = "db3"
		cluster := model.ConsensusState{Leader: "db2", Accepted: &model.Acceptance{Position: model.AcceptedPosition{At: c.positionAt}}}
		got := acceptResponse([]model.Divergence{c.entry}, cluster)
		if strings.Join(got.Upgrade, " ") != c.upgrade || got.Incomplete != c.incomplete {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
