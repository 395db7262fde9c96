package lease

import (
	"fmt"
	"testing"
	"time"

	"resilver/watchdog"
)

// expired grants the lease and lets it run out.
func (w *world) expired(node, id string) (token uint64) {
	w.t.Helper()
	token = w.grant(node, id)
	w.want(codeOK, w.do(command{Op: opExpire, Token: token, Renewed: w.index}))
	return token
}

// TestLostWithTheNetworkIsNotFailed: leases that expire neither open the breaker nor
// make the node wait, and a holder that comes back has the charge given back, and
// may go on with the same rebuild.
func TestLostWithTheNetworkIsNotFailed(t *testing.T) {
	w := newWorld(t)
	w.want(codeOK, w.do(command{Op: opAmend, Edition: edition}))
	for i := range failuresInRow + 1 {
		w.expired("db2", fmt.Sprint(i))
	}
	if r := w.s.History[0]; w.s.Breaker.Open || w.s.Nodes["db2"].Fails != 0 || r.Outcome != watchdog.Cancelled || r.Error != lost {
		t.Errorf("breaker %+v, node %+v, record %+v", w.s.Breaker, w.s.Nodes["db2"], r)
	}
	charged := len(w.s.Charges)
	token := w.expired("db2", "copied")
	w.want(codeStale, w.release("db2", token, watchdog.Record{Outcome: watchdog.Cancelled, Untouched: true, Error: "cut off"}))
	if r := w.s.History[0]; len(w.s.Charges) != charged || r.Error != "cut off" {
		t.Errorf("%d charges, want %d; record %+v", len(w.s.Charges), charged, r)
	}
	began := w.s.History[0].Started
	w.now = w.now.Add(time.Hour)
	w.grant("db2", "copied")
	if r := w.s.History[0]; r.ID != "copied" || r.Started != began {
		t.Errorf("it began at %s, now its record is %+v", began, r)
	}
}

// TestOldRulesUntilAllKnowTheNew: copies of the release before judge an expired lease
// as a failure, and so does everybody until the rules are amended.
func TestOldRulesUntilAllKnowTheNew(t *testing.T) {
	w := newWorld(t)
	token := w.expired("db2", "a")
	w.want(codeStale, w.release("db2", token, watchdog.Record{Outcome: watchdog.Cancelled, Untouched: true}))
	if w.s.Nodes["db2"].Fails != 1 || len(w.s.Charges) != 1 {
		t.Errorf("node %+v, %d charges", w.s.Nodes["db2"], len(w.s.Charges))
	}
	w.want(codeOK, w.do(command{Op: opAmend, Edition: edition}))
	w.want(codeOK, w.do(command{Op: opAmend, Edition: 1}))
	if w.s.Edition != edition {
		t.Errorf("edition %d", w.s.Edition)
	}
}

// TestOverdueButHealed: the breaker that opened over a rebuild is closed by its good
// end, and no other.
func TestOverdueButHealed(t *testing.T) {
	for name, c := range map[string]struct {
		before string
		end    watchdog.Record
		open   bool
	}{
		"healed":                  {"", watchdog.Record{Outcome: watchdog.Healed}, false},
		"given back":              {"", watchdog.Record{Outcome: watchdog.Cancelled, Untouched: true}, false},
		"failed":                  {"", watchdog.Record{Outcome: watchdog.Failed}, true},
		"open for another reason": {"look at it", watchdog.Record{Outcome: watchdog.Healed}, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.want(codeOK, w.do(command{Op: opAmend, Edition: edition}))
			token := w.grant("db2", "a")
			w.want(codeOK, w.do(command{Op: opEnter, Node: "db2", Token: token}))
			if c.before != "" {
				w.s.open(c.before)
			}
			w.want(codeOK, w.do(command{Op: opOverdue, Token: token, Renewed: w.s.Lease.Renewed}))
			w.want(codeOK, w.release("db2", token, c.end))
			if w.s.Breaker.Open != c.open {
				t.Errorf("breaker %+v", w.s.Breaker)
			}
		})
	}
}

// TestRulesAreAmended: a group whose members all know the newest rules goes by them.
func TestRulesAreAmended(t *testing.T) {
	inGroup(t, three(), func(_ *testing.T, g *group) {
		g.leader()
		for _, name := range three() {
			g.until("the rules are amended at "+name, func() bool { return g.edition(name) == edition })
		}
	})
}

// edition is that of the rules that a node's copy goes by.
func (g *group) edition(name string) int {
	inst, done := g.node(name).instance()
	defer done()
	if inst == nil {
		return 0
	}
	return inst.machine.edition()
}

// TestSentencesOfAnEarlierSnapshot: it has only these for why the breaker is open, and for a lease
// that expired.
func TestSentencesOfAnEarlierSnapshot(t *testing.T) {
	snapshot := fmt.Sprintf(`{"version":%d,"lease":{"token":9,"holder":"db2","id":"r2","overdue":true},"breaker":{"open":true,"reason":"db2 has not left its critical phase: rebuild r2"},
		"history":[{"node":"db2","id":"r2"},{"outcome":"cancelled","error":"its lease expired: the node, or its network, was away"},{"outcome":"cancelled","error":"cancelled by ann"}]}`, snapshotVersion)
	if s, err := decodeState([]byte(snapshot)); err != nil || s.OpenFor != s.Lease.work() || !s.History[1].Expired || s.History[2].Expired {
		t.Errorf("%+v, %v", s, err)
	}
}
