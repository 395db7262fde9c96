package role

import (
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
)

// The modelled servers accept every login, so these results are out of date when the primary dies.
func TestFailedLoginsRankCandidatesButNeverBlock(t *testing.T) {
	for name, c := range map[string]struct {
		toDB2, toDB3 model.LoginOutcome
		candidates   []string
		wantReason   string
	}{
		"one is unreachable": {model.LoginUnreachable, model.LoginOK, []string{"db3"}, "db3 cannot connect to db2"},
		"both refuse":        {model.LoginRefused, model.LoginRefused, nil, "refused the replication login"},
		"untested":           {model.LoginOK, model.LoginUntested, []string{"db2", "db3"}, "db2 to db3 is untested"},
	} {
		withFailover(t, worldOptions{semiSync: true}, func(w *world) {
			w.reconcilerOf("db3").SetLogins(map[string]model.LoginOutcome{"db2": c.toDB2})
			w.reconcilerOf("db2").SetLogins(map[string]model.LoginOutcome{"db3": c.toDB3})
			r, err := w.reconcilerOf("db1").Readiness(w.ctx)
			if err != nil || r.Ready != (c.candidates != nil) || !slices.Equal(r.Candidates, c.candidates) || !strings.Contains(r.Reason, c.wantReason) {
				t.Fatalf("%s: %+v, %v", name, r, err)
			}

			w.withLock(func() { w.nodes[0].killHost(time.Hour) })
			if primary := w.awaitNewPrimaryCommit(2 * testFailoverAfter); primary == "" || r.Ready && !slices.Contains(r.Candidates, primary) {
				t.Errorf("%s: %q commits after %+v", name, primary, r)
			}
		})
	}
}

func TestUnreachableReplicaWithTheLastCommitsIsPromoted(t *testing.T) {
	withFailover(t, worldOptions{semiSync: true}, func(w *world) {
		db3 := w.nodeNamed("db3")
		w.reconcilerOf("db3").SetLogins(map[string]model.LoginOutcome{"db2": model.LoginUnreachable})
		w.withLock(func() {
			db3.receiverStalledUntil = time.Now().Add(5 * time.Second)
			w.faultAtStep = func(n *node) injectedFault {
				return injectedFault{lost: n == db3 && w.currentStep == "repoints to db2"}
			}
		})
		time.Sleep(2 * time.Second)

		w.withLock(func() { w.nodes[0].killHost(time.Hour) })
		if next, _ := w.awaitWritable(nil, 2*testFailoverAfter); next != "db2" {
			t.Errorf("%q is promoted", next)
		}
	})
}
