package consensus

import (
	"testing"

	"resilver/watchdog/model"
)

// acquireOnce requests the lease under budgets that allow one attempt.
func (w *world) acquireOnce(node, id string, flashback bool) commandResult {
	req := request(id)
	req.Budget = model.Budget{NodePerDay: 1, ClusterPerHour: 1}
	req.Flashback = flashback
	if flashback {
		req.Method = "" // none is chosen unless it falls back to a clone
	}
	return w.acquire(node, req)
}

func TestFlashbacksHaveTheirOwnBudgets(t *testing.T) {
	for name, c := range map[string]struct {
		end                model.Record
		flashbacks, clones int
	}{
		"rejoined":              {end: model.Record{Outcome: model.Healed, Method: model.MethodFlashback}, flashbacks: 1},
		"the sidecar died":      {end: model.Record{Outcome: model.Cancelled}, flashbacks: 1},
		"not attempted":         {end: model.Record{Outcome: model.Cancelled, NotAttempted: true}},
		"fell back to a clone":  {end: model.Record{Outcome: model.Healed, Method: "clone"}, clones: 1},
		"that clone is pending": {end: model.Record{Outcome: model.Cancelled, Method: "clone", NotAttempted: true, CopyPending: true}, clones: 1},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			granted := w.acquireOnce("db2", "first", true)
			w.want(codeOK, granted)
			w.want(codeOK, w.release("db2", granted.Lease.Token, c.end))

			if len(w.s.Flashbacks) != c.flashbacks || len(w.s.Charges) != c.clones {
				t.Fatalf("flashbacks %+v, clones %+v", w.s.Flashbacks, w.s.Charges)
			}

			// The budget that was charged refuses, and the other one does not.
			if c.flashbacks+c.clones > 0 {
				w.wantGuard("budget-node", w.acquireOnce("db2", "same kind", c.flashbacks > 0))
			}
			w.want(codeOK, w.acquireOnce("db2", "other kind", c.flashbacks == 0))
		})
	}
}
