package consensus

import (
	"fmt"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestGuardsOfAcquire(t *testing.T) {
	day := 24 * time.Hour
	healed := model.Record{Outcome: model.Healed}
	failed := model.Record{Outcome: model.Failed, NotAttempted: true}
	for name, c := range map[string]struct {
		before func(w *stateFixture)
		change func(r *model.LeaseRequest)
		guard  string // empty: granted
	}{
		"plain":             {},
		"donor is holder":   {change: func(r *model.LeaseRequest) { r.Donor = "db2" }, guard: "donor"},
		"no donor":          {change: func(r *model.LeaseRequest) { r.Donor = "" }, guard: "donor"},
		"cluster paused":    {before: func(w *stateFixture) { w.pause("", 0) }, guard: "paused"},
		"node paused":       {before: func(w *stateFixture) { w.pause("db2", 0) }, guard: "paused"},
		"other node paused": {before: func(w *stateFixture) { w.pause("db3", 0) }},
		"pause is over":     {before: func(w *stateFixture) { w.pause("", time.Hour); w.now = w.now.Add(time.Hour) }},
		"pause cannot be overridden": {before: func(w *stateFixture) { w.pause("", 0) }, guard: "paused",
			change: func(r *model.LeaseRequest) { r.Override = []string{"paused", "lease"} }},
		"resumed": {before: func(w *stateFixture) {
			w.pause("", 0)
			w.wantCode(codeOK, w.do(command{Op: opResume}))
		}},
		"breaker": {before: func(w *stateFixture) { w.state.openBreaker("x") }, guard: "breaker"},
		"breaker overridden": {before: func(w *stateFixture) { w.state.openBreaker("x") },
			change: func(r *model.LeaseRequest) { r.Override = []string{"breaker"} }},
		"node budget": {before: func(w *stateFixture) { w.rebuild("db2", "1", true, healed) }, guard: "budget-node",
			change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1 }},
		"node budget overridden": {before: func(w *stateFixture) { w.rebuild("db2", "1", true, healed) },
			change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1; r.Override = []string{"budget-node"} }},
		"budget of another node": {before: func(w *stateFixture) { w.rebuild("db3", "1", true, healed) },
			change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1 }},
		"budget of yesterday": {before: func(w *stateFixture) { w.rebuild("db2", "1", true, healed); w.now = w.now.Add(day) },
			change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1 }},
		"untouched gives back": {before: func(w *stateFixture) { w.rebuild("db2", "1", false, failed) },
			change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1 }},
		"expiry keeps the charge": {before: func(w *stateFixture) {
			w.wantCode(codeOK, w.do(command{Op: opExpire, Token: w.grant("db2", "1"), Renewed: w.index}))
		}, guard: "budget-node", change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1 }},
		"cluster budget": {before: func(w *stateFixture) { w.rebuild("db3", "1", true, healed) }, guard: "budget-cluster",
			change: func(r *model.LeaseRequest) { r.Budget.ClusterPerHour = 1 }},
		"cluster budget an hour later": {
			before: func(w *stateFixture) { w.rebuild("db3", "1", true, healed); w.now = w.now.Add(time.Hour) },
			change: func(r *model.LeaseRequest) { r.Budget.ClusterPerHour = 1 }},
		"no budget at all": {guard: "budget-node", change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 0 }},
	} {
		t.Run(name, func(t *testing.T) {
			w := newStateFixture(t)
			if c.before != nil {
				c.before(w)
			}
			req := leaseRequest("mine")
			if c.change != nil {
				c.change(req)
			}
			a := w.acquire("db2", req)
			if c.guard == "" {
				w.wantCode(codeOK, a)
			} else {
				w.wantGuard(c.guard, a)
			}
		})
	}
}

func (w *stateFixture) pause(node string, d time.Duration) {
	p := &model.Pause{By: "ann", Reason: "work", Node: node}
	if d != 0 {
		p.Until = state.StampOf(w.now.Add(d))
	}
	w.wantCode(codeOK, w.do(command{Op: opPause, Pause: p}))
}

func TestCooldownDoubles(t *testing.T) {
	w := newStateFixture(t)
	ask := func(id string) commandResult {
		r := leaseRequest(id)
		r.Budget.Cooldown = 10 * time.Minute
		return w.acquire("db2", r)
	}
	end := func(a commandResult, o model.Result) {
		t.Helper()
		w.wantCode(codeOK, a)
		w.wantCode(codeOK, w.release("db2", a.Lease.Token, model.Record{Outcome: o, NotAttempted: true}))
	}
	end(ask("1"), model.Healed)
	w.now = w.now.Add(9 * time.Minute)
	w.wantGuard("cooldown", ask("2"))
	w.now = w.now.Add(time.Minute)
	end(ask("3"), model.Failed)
	w.now = w.now.Add(19 * time.Minute)
	w.wantGuard("cooldown", ask("4"))
	w.now = w.now.Add(time.Minute)
	end(ask("5"), model.Cancelled) // does not count
	end(ask("6"), model.Failed)
	w.now = w.now.Add(39 * time.Minute)
	w.wantGuard("cooldown", ask("7"))
	w.now = w.now.Add(time.Minute)
	end(ask("8"), model.Healed)
	w.now = w.now.Add(10 * time.Minute)
	w.wantCode(codeOK, ask("9"))
}

func TestInvariant10WhatOpensTheBreaker(t *testing.T) {
	rec := func(o model.Result, untouched bool) model.Record {
		return model.Record{Outcome: o, NotAttempted: untouched}
	}
	for name, c := range map[string]struct {
		do   func(w *stateFixture)
		open bool
	}{
		"healed":                 {func(w *stateFixture) { w.rebuild("db2", "1", true, rec(model.Healed, false)) }, false},
		"cancelled in stop":      {func(w *stateFixture) { w.rebuild("db2", "1", true, rec(model.Cancelled, true)) }, false},
		"failed while copying":   {func(w *stateFixture) { w.rebuild("db2", "1", false, rec(model.Failed, true)) }, false},
		"failed before critical": {func(w *stateFixture) { w.rebuild("db2", "1", false, rec(model.Failed, false)) }, false},
		"rolled back":            {func(w *stateFixture) { w.rebuild("db2", "1", true, rec(model.RolledBack, false)) }, true},
		"wrong after the swap":   {func(w *stateFixture) { w.rebuild("db2", "1", true, rec(model.Failed, false)) }, true},
		"three in a row": {func(w *stateFixture) {
			for i := range 3 {
				w.rebuild("db2", fmt.Sprint(i), false, rec(model.Failed, true))
			}
		}, true},
		"three of two nodes": {func(w *stateFixture) {
			for i, n := range []string{"db2", "db3", "db2"} {
				w.rebuild(n, fmt.Sprint(i), false, rec(model.Failed, true))
			}
		}, false},
		"three with one healed": {func(w *stateFixture) {
			w.rebuild("db2", "1", false, rec(model.Failed, true))
			w.rebuild("db2", "2", false, rec(model.Failed, true))
			w.rebuild("db2", "3", true, rec(model.Healed, false))
			w.rebuild("db2", "4", false, rec(model.Failed, true))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newStateFixture(t)
			c.do(w)
			if w.state.Breaker.Open != c.open {
				t.Errorf("breaker %+v, want open %v", w.state.Breaker, c.open)
			}
		})
	}
}

func TestSameErrorAtSameTransactionOpensTheBreaker(t *testing.T) {
	w := newStateFixture(t)
	ask := func(id, gtid string) commandResult {
		r := leaseRequest(id)
		r.Cause.GTID = gtid
		return w.acquire("db2", r)
	}
	heal := func(a commandResult) {
		t.Helper()
		w.wantCode(codeOK, a)
		w.wantCode(codeOK, w.release("db2", a.Lease.Token, model.Record{Outcome: model.Healed}))
	}
	heal(ask("1", ""))
	heal(ask("2", ""))
	heal(ask("3", "u:5"))
	heal(ask("4", "u:6"))
	w.wantGuard("breaker", ask("5", "u:6"))
	if !w.state.Breaker.Open {
		t.Fatal("breaker closed")
	}
	w.wantCode(codeOK, w.do(command{Op: opAck, Reason: "ann"}))
	w.wantCode(codeOK, ask("6", "u:6"))
}

// grantAndExpire grants the lease and lets it run out.
func (w *stateFixture) grantAndExpire(node, id string) (token uint64) {
	w.t.Helper()
	token = w.grant(node, id)
	w.wantCode(codeOK, w.do(command{Op: opExpire, Token: token, Renewed: w.index}))
	return token
}

// TestExpiredLeaseIsNotAFailure: leases that expire neither open the breaker nor
// make the node wait, and a holder that comes back has the charge given back, and
// may go on with the same rebuild.
func TestExpiredLeaseIsNotAFailure(t *testing.T) {
	w := newStateFixture(t)
	for i := range maxConsecutiveFailures + 1 {
		w.grantAndExpire("db2", fmt.Sprint(i))
	}
	if r := w.state.History[0]; w.state.Breaker.Open || w.state.Nodes["db2"].ConsecutiveFailures != 0 || r.Outcome != model.Cancelled || r.Error != leaseExpiredMessage {
		t.Errorf("breaker %+v, node %+v, record %+v", w.state.Breaker, w.state.Nodes["db2"], r)
	}
	charged := len(w.state.Charges)
	token := w.grantAndExpire("db2", "copied")
	w.wantCode(codeStale, w.release("db2", token, model.Record{Outcome: model.Cancelled, NotAttempted: true, Error: "cut off"}))
	if r := w.state.History[0]; len(w.state.Charges) != charged || r.Error != "cut off" {
		t.Errorf("%d charges, want %d; record %+v", len(w.state.Charges), charged, r)
	}
	began := w.state.History[0].Started
	w.now = w.now.Add(time.Hour)
	w.grant("db2", "copied")
	if r := w.state.History[0]; r.ID != "copied" || r.Started != began {
		t.Errorf("it began at %s, now its record is %+v", began, r)
	}
}

// TestOverdueRebuildThatSucceedsClosesTheBreaker: the breaker that opened over a rebuild is closed by its good
// end, and no other.
func TestOverdueRebuildThatSucceedsClosesTheBreaker(t *testing.T) {
	for name, c := range map[string]struct {
		before string
		end    model.Record
		open   bool
	}{
		"healed":                  {"", model.Record{Outcome: model.Healed}, false},
		"given back":              {"", model.Record{Outcome: model.Cancelled, NotAttempted: true}, false},
		"failed":                  {"", model.Record{Outcome: model.Failed}, true},
		"open for another reason": {"look at it", model.Record{Outcome: model.Healed}, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newStateFixture(t)
			token := w.grant("db2", "a")
			w.wantCode(codeOK, w.do(command{Op: opEnterCritical, Node: "db2", Token: token}))
			if c.before != "" {
				w.state.openBreaker(c.before)
			}
			w.wantCode(codeOK, w.do(command{Op: opOverdue, Token: token, Renewed: w.state.Lease.Renewed}))
			w.wantCode(codeOK, w.release("db2", token, c.end))
			if w.state.Breaker.Open != c.open {
				t.Errorf("breaker %+v", w.state.Breaker)
			}
		})
	}
}
