package doctor

import (
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

func TestFormerPrimaryIsNotAskedToBeEmpty(t *testing.T) {
	for name, c := range map[string]struct{ wasPrimary, empty, wantRejoin bool }{
		"former primary":              {wasPrimary: true, wantRejoin: true},
		"new datadir, same server_id": {wasPrimary: true, empty: true},
		"new server with data":        {},
	} {
		var last policy.RebuildRequest
		PlanRebuild(state.Observation{Reachable: true}, c.wasPrimary, func(req policy.RebuildRequest) model.Decision {
			last = req
			guard := model.Guard{ID: "provision", Verdict: model.Fail}
			if c.empty {
				guard.Verdict = model.Pass
			}
			return model.Decision{Guards: []model.Guard{guard}}
		})

		if last.Rejoin != c.wantRejoin || (last.Kind == state.KindProvision) == c.wantRejoin {
			t.Errorf("%s: evaluated %+v", name, last)
		}
	}
}
