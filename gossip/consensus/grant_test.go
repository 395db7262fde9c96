package consensus

import (
	"fmt"
	"testing"
	"time"

	"resilver/watchdog/model"
)

func TestGuardsOfAcquire(t *testing.T) {
	day := 24 * time.Hour
	healed := model.Record{Outcome: model.Healed}
	failed := model.Record{Outcome: model.Failed, NotAttempted: true}
	for name, c := range map[string]struct {
		before func(fx *stateFixture)
		change func(r *model.LeaseRequest)
		guard  string // empty: granted
	}{
		"plain":             {},
		"donor is holder":   {change: func(r *model.LeaseRequest) { r.Donor = "db2" }, guard: "donor"},
		"no donor":          {change: func(r *model.LeaseRequest) { r.Donor = "" }, guard: "donor"},
		"cluster paused":    {before: func(fx *stateFixture) { fx.pause("", 0) }, guard: "paused"},
		"node paused":       {before: func(fx *stateFixture) { fx.pause("db2", 0) }, guard: "paused"},
		"other node paused": {before: func(fx *stateFixture) { fx.pause("db3", 0) }},
		"pause is over":     {before: func(fx *stateFixture) { fx.pause("", time.Hour); fx.now = fx.now.Add(time.Hour) }},
		"pause cannot be overridden": {before: func(fx *stateFixture) { fx.pause("", 0) }, guard: "paused",
			change: func(r *model.LeaseRequest) { r.Override = []string{"paused", "lease"} }},
		"resumed": {before: func(fx *stateFixture) {
			fx.pause("", 0)
			fx.wantCode(codeOK, fx.do(command{Op: opResume}))
		}},
		"breaker": {before: func(fx *stateFixture) { fx.state.openBreaker("x") }, guard: "breaker"},
		"breaker overridden": {before: func(fx *stateFixture) { fx.state.openBreaker("x") },
			change: func(r *model.LeaseRequest) { r.Override = []string{"breaker"} }},
		"node budget": {before: func(fx *stateFixture) { fx.rebuild("db2", "1", true, healed) }, guard: "budget-node",
			change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1 }},
		"node budget overridden": {before: func(fx *stateFixture) { fx.rebuild("db2", "1", true, healed) },
			change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1; r.Override = []string{"budget-node"} }},
		"budget of another node": {before: func(fx *stateFixture) { fx.rebuild("db3", "1", true, healed) },
			change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1 }},
		"budget of yesterday": {before: func(fx *stateFixture) { fx.rebuild("db2", "1", true, healed); fx.now = fx.now.Add(day) },
			change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1 }},
		"not attempted is refunded": {before: func(fx *stateFixture) { fx.rebuild("db2", "1", false, failed) },
			change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1 }},
		"expiry keeps the charge": {before: func(fx *stateFixture) {
			fx.wantCode(codeOK, fx.do(command{Op: opExpire, Token: fx.grant("db2", "1"), Renewed: fx.index}))
		}, guard: "budget-node", change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 1 }},
		"cluster budget": {before: func(fx *stateFixture) { fx.rebuild("db3", "1", true, healed) }, guard: "budget-cluster",
			change: func(r *model.LeaseRequest) { r.Budget.ClusterPerHour = 1 }},
		"cluster budget an hour later": {
			before: func(fx *stateFixture) { fx.rebuild("db3", "1", true, healed); fx.now = fx.now.Add(time.Hour) },
			change: func(r *model.LeaseRequest) { r.Budget.ClusterPerHour = 1 }},
		"no budget at all": {guard: "budget-node", change: func(r *model.LeaseRequest) { r.Budget.NodePerDay = 0 }},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newStateFixture(t)
			if c.before != nil {
				c.before(fx)
			}
			req := leaseRequest("mine")
			if c.change != nil {
				c.change(req)
			}
			a := fx.acquire("db2", req)
			if c.guard == "" {
				fx.wantCode(codeOK, a)
			} else {
				fx.wantGuard(c.guard, a)
			}
		})
	}
}

func TestCooldownDoubles(t *testing.T) {
	fx := newStateFixture(t)
	ask := func(id string) commandResult {
		r := leaseRequest(id)
		r.Budget.Cooldown = 10 * time.Minute
		return fx.acquire("db2", r)
	}
	end := func(a commandResult, o model.Result) {
		t.Helper()
		fx.wantCode(codeOK, a)
		fx.wantCode(codeOK, fx.release("db2", a.Lease.Token, model.Record{Outcome: o, NotAttempted: true}))
	}
	end(ask("1"), model.Healed)
	fx.now = fx.now.Add(9 * time.Minute)
	fx.wantGuard("cooldown", ask("2"))
	fx.now = fx.now.Add(time.Minute)
	end(ask("3"), model.Failed)
	fx.now = fx.now.Add(19 * time.Minute)
	fx.wantGuard("cooldown", ask("4"))
	fx.now = fx.now.Add(time.Minute)
	end(ask("5"), model.Cancelled) // does not count
	end(ask("6"), model.Failed)
	fx.now = fx.now.Add(39 * time.Minute)
	fx.wantGuard("cooldown", ask("7"))
	fx.now = fx.now.Add(time.Minute)
	end(ask("8"), model.Healed)
	fx.now = fx.now.Add(10 * time.Minute)
	fx.wantCode(codeOK, ask("9"))
}

func TestInvariant10WhatOpensTheBreaker(t *testing.T) {
	rec := func(o model.Result, untouched bool) model.Record {
		return model.Record{Outcome: o, NotAttempted: untouched}
	}
	for name, c := range map[string]struct {
		do   func(fx *stateFixture)
		open bool
	}{
		"healed":                 {func(fx *stateFixture) { fx.rebuild("db2", "1", true, rec(model.Healed, false)) }, false},
		"cancelled in stop":      {func(fx *stateFixture) { fx.rebuild("db2", "1", true, rec(model.Cancelled, true)) }, false},
		"failed while copying":   {func(fx *stateFixture) { fx.rebuild("db2", "1", false, rec(model.Failed, true)) }, false},
		"failed before critical": {func(fx *stateFixture) { fx.rebuild("db2", "1", false, rec(model.Failed, false)) }, false},
		"rolled back":            {func(fx *stateFixture) { fx.rebuild("db2", "1", true, rec(model.RolledBack, false)) }, true},
		"wrong after the swap":   {func(fx *stateFixture) { fx.rebuild("db2", "1", true, rec(model.Failed, false)) }, true},
		"three in a row": {func(fx *stateFixture) {
			for i := range 3 {
				fx.rebuild("db2", fmt.Sprint(i), false, rec(model.Failed, true))
			}
		}, true},
		"three of two nodes": {func(fx *stateFixture) {
			for i, n := range []string{"db2", "db3", "db2"} {
				fx.rebuild(n, fmt.Sprint(i), false, rec(model.Failed, true))
			}
		}, false},
		"three with one healed": {func(fx *stateFixture) {
			fx.rebuild("db2", "1", false, rec(model.Failed, true))
			fx.rebuild("db2", "2", false, rec(model.Failed, true))
			fx.rebuild("db2", "3", true, rec(model.Healed, false))
			fx.rebuild("db2", "4", false, rec(model.Failed, true))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newStateFixture(t)
			c.do(fx)
			if fx.state.Breaker.Open != c.open {
				t.Errorf("breaker %+v, want open %v", fx.state.Breaker, c.open)
			}
		})
	}
}

func TestSameErrorAtSameTransactionOpensTheBreaker(t *testing.T) {
	fx := newStateFixture(t)
	ask := func(id, gtid string) commandResult {
		r := leaseRequest(id)
		r.Cause.GTID = gtid
		return fx.acquire("db2", r)
	}
	heal := func(a commandResult) {
		t.Helper()
		fx.wantCode(codeOK, a)
		fx.wantCode(codeOK, fx.release("db2", a.Lease.Token, model.Record{Outcome: model.Healed}))
	}
	heal(ask("1", ""))
	heal(ask("2", ""))
	heal(ask("3", "u:5"))
	heal(ask("4", "u:6"))
	fx.wantGuard("breaker", ask("5", "u:6"))
	if !fx.state.Breaker.Open {
		t.Fatal("breaker closed")
	}
	fx.wantCode(codeOK, fx.do(command{Op: opAck, Operator: "ann"}))
	fx.wantCode(codeOK, ask("6", "u:6"))
}

// An expired lease neither opens the breaker nor starts a cooldown. A holder that returns gets its charge refunded, and
// may resume the same rebuild.
func TestExpiredLeaseIsNotAFailure(t *testing.T) {
	fx := newStateFixture(t)
	for i := range maxConsecutiveFailures + 1 {
		fx.grantAndExpire("db2", fmt.Sprint(i))
	}
	if r := fx.state.History[0]; fx.state.Breaker.Open || fx.state.Nodes["db2"].ConsecutiveFailures != 0 || r.Outcome != model.Cancelled || r.Error != leaseExpiredMessage {
		t.Errorf("breaker %+v, node %+v, record %+v", fx.state.Breaker, fx.state.Nodes["db2"], r)
	}
	charged := len(fx.state.Charges)
	token := fx.grantAndExpire("db2", "copied")
	fx.wantCode(codeStale, fx.release("db2", token, model.Record{Outcome: model.Cancelled, NotAttempted: true, Error: "cut off"}))
	if r := fx.state.History[0]; len(fx.state.Charges) != charged || r.Error != "cut off" {
		t.Errorf("%d charges, want %d; record %+v", len(fx.state.Charges), charged, r)
	}
	began := fx.state.History[0].Started
	fx.now = fx.now.Add(time.Hour)
	fx.grant("db2", "copied")
	if r := fx.state.History[0]; r.ID != "copied" || r.Started != began {
		t.Errorf("it began at %s, now its record is %+v", began, r)
	}
}

// The breaker closes only if it was opened for that rebuild.
func TestOverdueRebuildThatSucceedsClosesTheBreaker(t *testing.T) {
	for name, c := range map[string]struct {
		before string
		end    model.Record
		open   bool
	}{
		"healed":                  {"", model.Record{Outcome: model.Healed}, false},
		"not attempted":           {"", model.Record{Outcome: model.Cancelled, NotAttempted: true}, false},
		"failed":                  {"", model.Record{Outcome: model.Failed}, true},
		"open for another reason": {"look at it", model.Record{Outcome: model.Healed}, true},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newStateFixture(t)
			token := fx.grant("db2", "a")
			fx.wantCode(codeOK, fx.do(command{Op: opEnterCritical, Node: "db2", Token: token}))
			if c.before != "" {
				fx.state.openBreaker(c.before)
			}
			fx.wantCode(codeOK, fx.do(command{Op: opOverdue, Token: token, Renewed: fx.state.Lease.Renewed}))
			fx.wantCode(codeOK, fx.release("db2", token, c.end))
			if fx.state.Breaker.Open != c.open {
				t.Errorf("breaker %+v", fx.state.Breaker)
			}
		})
	}
}
