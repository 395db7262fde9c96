package consensus

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// acquireFor requests the lease a second later, under limits that allow one attempt.
func (fx *stateFixture) acquireFor(kind model.AttemptKind, node, id string) commandResult {
	req := leaseRequest(id)
	req.Budget = model.Budget{NodePerDay: 1, ClusterPerHour: 1, Cooldown: 10 * time.Minute}
	req.Repair = kind == model.AttemptRepair
	req.Flashback = kind == model.AttemptFlashback
	if req.Flashback {
		req.Method = "" // none is chosen unless it falls back to a clone
	}
	fx.now = fx.now.Add(time.Second)
	return fx.acquire(node, req)
}

func TestWhichRemediesAnAttemptDelays(t *testing.T) {
	type kinds = []model.AttemptKind
	const clone, repair, flashback = model.AttemptClone, model.AttemptRepair, model.AttemptFlashback
	all := kinds{clone, repair, flashback}
	healedBy := func(method string) model.Record { return model.Record{Outcome: model.Healed, Method: method} }
	failed, died := model.Record{Outcome: model.Failed}, model.Record{Outcome: model.Cancelled}
	pending := model.Record{Outcome: model.Cancelled, Method: "clone", NotAttempted: true, CopyPending: true}

	for name, c := range map[string]struct {
		kind              model.AttemptKind
		end               model.Record
		expires, failover bool
		delays            kinds
	}{
		"a failed clone":             {kind: clone, end: failed, delays: all},
		"a failed repair":            {kind: repair, end: failed, delays: all},
		"a failed rejoin":            {kind: flashback, end: failed, delays: all},
		"a crash in a repair":        {kind: repair, end: died, delays: kinds{repair, clone}},
		"a crash in a rejoin":        {kind: flashback, end: died, delays: kinds{flashback}},
		"a repair that cloned":       {kind: repair, end: healedBy("clone"), delays: kinds{repair, clone}},
		"a rejoin that cloned":       {kind: flashback, end: healedBy("clone"), delays: kinds{flashback, clone}},
		"a rejoin's pending clone":   {kind: flashback, end: pending, delays: kinds{flashback, clone}},
		"a clone":                    {kind: clone, end: healedBy("clone"), delays: kinds{clone}},
		"a repair":                   {kind: repair, end: healedBy(model.MethodRepair), delays: kinds{repair}},
		"a repair reported late":     {kind: repair, end: healedBy(model.MethodRepair), expires: true, delays: kinds{repair}},
		"a rejoin":                   {kind: flashback, end: healedBy(model.MethodFlashback), delays: kinds{flashback}},
		"a rejoin, then a failover":  {kind: flashback, end: healedBy(model.MethodFlashback), failover: true},
		"a failure, then a failover": {kind: clone, end: failed, failover: true, delays: kinds{clone, repair}},
		"not attempted":              {kind: flashback, end: model.Record{Outcome: model.Cancelled, NotAttempted: true}},
	} {
		for _, next := range all {
			fx := newStateFixture(t)
			lease := fx.acquireFor(c.kind, "db2", "first").Lease
			if c.expires {
				fx.wantCode(codeOK, fx.do(command{Op: opExpire, Token: lease.Token, Renewed: lease.Renewed}))
			}
			fx.release("db2", lease.Token, c.end)
			if c.failover {
				fx.state.Clock++
				fx.state.addFailover(state.RoleChange{Failover: &state.Failover{}})
			}

			if got := fx.acquireFor(next, "db2", "next"); (got.Code == codeRefused) != slices.Contains(c.delays, next) {
				t.Errorf("after %s, a %s is %s: %v", name, next, got.Code, got.Refusal)
			}
		}
	}
}

// Provisioning a new node uses no budget and starts no cooldown, and is allowed even if the budget is used up.
func TestProvisioningIsNotRateLimited(t *testing.T) {
	fx := newStateFixture(t)
	for i := range 9 {
		node := fmt.Sprint("db", 4+i)
		a := fx.do(command{Op: opAcquire, Node: node, TTL: time.Minute, Request: &model.LeaseRequest{ID: node, Donor: "db1", Trigger: state.TriggerManual, Provisioning: true, Budget: model.Budget{NodePerDay: 1, ClusterPerHour: 1, Cooldown: time.Hour}}})
		fx.wantCode(codeOK, a)
		outcome := model.Healed
		if i%2 > 0 {
			outcome = model.Failed
		}
		fx.wantCode(codeOK, fx.release(node, a.Lease.Token, model.Record{Outcome: outcome}))
		if r := fx.state.History[0]; !r.Provisioning || len(fx.state.Charges) > 0 || fx.state.Nodes[node].LastEnded != 0 || fx.state.Breaker.Open {
			t.Fatalf("%s: %+v, charges %v, %+v", node, r, fx.state.Charges, fx.state.Nodes[node])
		}
	}
}
