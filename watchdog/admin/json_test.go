package admin

import (
	"bytes"
	"path/filepath"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func stamp(seconds int) state.Stamp {
	return state.StampOf(time.Date(2026, 1, 2, 3, 4, seconds, 5678900, time.FixedZone("x", 3600)))
}

func ptr[T any](v T) *T { return &v }

// TestJSONShapesAreStable protects scripts: fields may be added, but never renamed.
func TestJSONShapesAreStable(t *testing.T) {
	holding := &model.LeaseInfo{Token: 9, Holder: "db2", Donor: "db3", ID: "r1", Trigger: "auto", Phase: model.PhaseCopying, Since: stamp(1)}
	full := NewStatus("orders", "db2", stamp(9), model.ConsensusState{Leader: "db1", Quorum: true, Lease: holding, AwaitingUpgrade: []string{"db1"}, Downgraded: []string{"db3"},
		Pauses: []model.Pause{{By: "ann", Reason: "backup", Node: "db3"}, {By: "bob", Reason: "upgrade", Until: stamp(3)}}})
	full.NeverSeen = []string{"10.0.0.4:7373"}
	full.Nodes = append(full.Nodes,
		NewNodeStatus(state.NodeView{Address: "db2:7373", Report: state.Report{Node: "db2", SQLAddress: "db2:3306",
			Health: state.HealthRebuilding, Reason: "row-missing", LagSeconds: ptr(1.5), Version: "9.7.4", Executed: "u:1-5", RowsVerifiedAt: stamp(3),
			Progress: &state.Progress{ID: "r1", Trigger: "auto", Step: state.StepStage, Method: "clone", Donor: "db3", Bytes: 5, BytesTotal: 10, Rate: 2}}},
			state.RoleReplica, holding),
		NewNodeStatus(state.NodeView{Report: state.Report{Node: "db3"}}, state.RoleUnknown, holding))
	full.Nodes[0].Drill = LastDrillStatus([]model.Record{
		{ID: "d3", Node: "db2", Trigger: "drill"}, {ID: "d2", Node: "db3", Trigger: "drill", Outcome: model.Passed},
		{ID: "r0", Node: "db2", Trigger: "auto", Outcome: model.Failed}, {ID: "d1", Node: "db2", Trigger: "backup", Outcome: model.Failed, Ended: stamp(2), Error: "e"},
	}, "db2")
	full.Nodes[0].Rows = NewRowsStatus(model.ScanStatus{Oldest: "shop.orders", Skipped: []model.SkippedTable{{Table: "shop.log", Reason: "r"}}})
	for name, test := range map[string]struct {
		daemon *fakeDaemon
		route  string
		want   string
	}{
		"empty status": {&fakeDaemon{status: NewStatus("orders", "db1", state.Stamp{}, model.ConsensusState{})}, "status",
			`{"cluster":"orders","node":"db1","time":null,"leader":null,"nodes":[],"arbiters":[],"lease":null,"paused":null,"pauses":[],"breaker":{"open":false,"reason":null,"since":null,"cure":null},"quorum":false,"unheard":[],"cut_off_since":null,"reached":[],"unreached":[],"lease_unknown_since":null,"refused":null,"awaited":[],"kept_out":[],"writes":null,"failover_seconds":null,"failover":null,"semi_sync":null,"first_start":null,"secret":[],"recent_failovers":[],"verdict":{"state":"","summary":"","failover":""}}`},
		"status": {&fakeDaemon{status: full}, "status",
			`{"cluster":"orders","node":"db2","time":"2026-01-02T02:04:09.005Z","leader":"db1","nodes":[` +
				`{"name":"db2","address":"db2:3306","role":"replica","source":null,"health":"rebuilding","reason":"row-missing","detail":null,"cure":null,"conditions":[],"outlook":[],"lag_seconds":1.5,"gtid_executed":"u:1-5","version":"9.7.4","donor_state":"NONE",` +
				`"rebuild":{"id":"r1","trigger":"auto","step":"stage","method":"clone","donor":"db3","bytes":5,"bytes_total":10,"rate":2,"eta_seconds":null},` +
				`"drill":{"id":"d1","trigger":"backup","outcome":"failed","ended":"2026-01-02T02:04:02.005Z","error":"e","cure":"` + "run `resilver history d1`" + ` for details"},` +
				`"rows_proven":"2026-01-02T02:04:03.005Z","rows":{"oldest":"shop.orders","overdue":false,"left_out":[{"table":"shop.log","reason":"r"}],"omitted":1},"threads_held_for":{"io_thread":null,"sql_thread":null}},` +
				`{"name":"db3","address":null,"role":"unknown","source":null,"health":"unknown","reason":null,"detail":null,"cure":null,"conditions":[],"outlook":[],"lag_seconds":null,"gtid_executed":null,"version":null,"donor_state":"BACKUPING","rebuild":null,"drill":null,"rows_proven":null,"rows":null,"threads_held_for":{"io_thread":null,"sql_thread":null}}],` +
				`"arbiters":[],"lease":{"token":9,"holder":"db2","donor":"db3","id":"r1","trigger":"auto","phase":"copying","since":"2026-01-02T02:04:01.005Z"},` +
				`"paused":{"by":"bob","reason":"upgrade","until":"2026-01-02T02:04:03.005Z","node":null,"cure":"` + "run `resilver resume`" + ` on any node, or wait: this clears automatically at 2026-01-02T02:04:03.005Z"},` +
				`"pauses":[{"by":"ann","reason":"backup","until":null,"node":"db3","cure":"` + "run `resilver resume --node db3` on any node" + `"},{"by":"bob","reason":"upgrade","until":"2026-01-02T02:04:03.005Z","node":null,"cure":"` + "run `resilver resume`" + ` on any node, or wait: this clears automatically at 2026-01-02T02:04:03.005Z"}],` +
				`"breaker":{"open":false,"reason":null,"since":null,"cure":null},"quorum":true,"unheard":["10.0.0.4:7373"],"cut_off_since":null,"reached":[],"unreached":[],"lease_unknown_since":null,"refused":null,"awaited":["db1"],"kept_out":["db3"],"writes":null,"failover_seconds":null,"failover":null,"semi_sync":null,"first_start":null,"secret":[],"recent_failovers":[],"verdict":{"state":"","summary":"","failover":""}}`},
		"empty plan": {&fakeDaemon{plan: NewPlan("db1", state.Diagnosis{Class: state.ClassHealthy}, model.Decision{}, Estimate{})}, "plan",
			`{"node":"db1","diagnosis":{"class":"healthy","reason":null,"detail":null,"cure":null,"since":null,"ladder":null},"rung":null,"would_act":false,"guards":[],"donors":[],"method":null,"repairs":false,"rewinds":false,"estimate":{"bytes":null,"copy_seconds":null,"outage_seconds":null},"warnings":[]}`},
		"plan": {&fakeDaemon{plan: NewPlan("db1", state.Diagnosis{Class: state.ClassPurged, Reason: "purged", Detail: "d", Since: stamp(1)},
			model.Decision{Remedy: state.RemedyRebuild, WouldAct: true, Method: "clone",
				Guards: []model.Guard{{ID: "mode", Verdict: model.Pass, Value: "heal", Want: "heal", Reason: "r", Overridable: true}},
				Donors: []model.Candidate{{Name: "db2", Score: 0.5, Eligible: true}}},
			Estimate{Bytes: ptr(int64(7)), CopySeconds: ptr(1.5)})}, "plan",
			`{"node":"db1","diagnosis":{"class":"purged","reason":"purged","detail":"d","cure":null,"since":"2026-01-02T02:04:01.005Z","ladder":null},"rung":"rebuild","would_act":true,` +
				`"guards":[{"id":"mode","verdict":"pass","value":"heal","want":"heal","reason":"r","overridable":true,"cure":""}],` +
				`"donors":[{"name":"db2","score":0.5,"fit":true,"reasons":[]}],"method":"clone","repairs":false,"rewinds":false,"estimate":{"bytes":7,"copy_seconds":1.5,"outage_seconds":null},"warnings":[]}`},
		"empty history": {&fakeDaemon{}, "history", `[]`},
		"no events":     {&fakeDaemon{}, "events", `[]`},
		"events": {&fakeDaemon{events: []model.Event{{Time: stamp(1), Kind: model.EventBreaker, Text: "breaker opened"}, {Time: stamp(2), Node: "db2", Kind: model.EventRebuild, Text: "healed", ID: "r1"}}}, "events",
			`[{"time":"2026-01-02T02:04:01.005Z","node":null,"kind":"breaker","text":"breaker opened","cure":null,"id":null},{"time":"2026-01-02T02:04:02.005Z","node":"db2","kind":"rebuild","text":"healed","cure":null,"id":"r1"}]`},
		"history": {&fakeDaemon{history: []model.Record{{ID: "r1", Node: "db2", Trigger: "auto", Cause: state.Cause{Class: state.ClassDivergent, Reason: "row-missing"},
			Donor: "db3", Method: "clone", Token: 9, Started: stamp(1), Ended: stamp(4), Outcome: model.Healed, Bytes: 10, OutageSeconds: ptr(1.25),
			Steps: []model.StepTime{{Name: state.StepStage, Seconds: 2}}}, {ID: "r0", Node: "db3", Trigger: "manual", By: "ann"}}}, "history",
			`[{"id":"r1","node":"db2","trigger":"auto","by":null,"cause":{"class":"divergent","reason":"row-missing","gtid":null,"since":null,"words":"divergent (row-missing)"},"donor":"db3","method":"clone","token":9,` +
				`"started":"2026-01-02T02:04:01.005Z","ended":"2026-01-02T02:04:04.005Z","outcome":"healed","error":null,"bytes":10,"outage_seconds":1.25,` +
				`"steps":[{"name":"stage","seconds":2}],"guards":[],"backup":null,"archive":null,"only_here":null,"compared":null,"held":null,"repaired":null,"lost":[],"own":null,"failover":null,"donor_fault":null,"untouched":false,"copy_waits":false},` +
				`{"id":"r0","node":"db3","trigger":"manual","by":"ann","cause":{"class":null,"reason":null,"gtid":null,"since":null,"words":null},"donor":null,"method":null,"token":0,` +
				`"started":null,"ended":null,"outcome":null,"error":null,"bytes":0,"outage_seconds":null,"steps":[],"guards":[],"backup":null,"archive":null,"only_here":null,"compared":null,"held":null,"repaired":null,"lost":[],"own":null,"failover":null,"donor_fault":null,"untouched":false,"copy_waits":false}]`},
		"no nodes": {&fakeDaemon{}, "nodes", `{"nodes":[],"removed":[]}`},
		"nodes": {&fakeDaemon{nodes: Nodes{Nodes: []Member{{Name: "db1", Address: "db1:7374", Alive: true, Since: stamp(1), Joined: true, Voter: true, Release: "v2", CertificateExpiry: stamp(2)}, {Name: "db2"}},
			Removed: []model.Removal{{Node: "db4", By: "ann", At: stamp(3), Address: "db4:7373"}}}}, "nodes",
			`{"nodes":[{"name":"db1","address":"db1:7374","alive":true,"since":"2026-01-02T02:04:01.005Z","joined":true,"votes":true,"arbiter":false,"release":"v2","certificate_ends":"2026-01-02T02:04:02.005Z"},` +
				`{"name":"db2","address":null,"alive":false,"since":null,"joined":false,"votes":false,"arbiter":false,"release":null,"certificate_ends":null}],` +
				`"removed":[{"node":"db4","by":"ann","at":"2026-01-02T02:04:03.005Z","address":"db4:7373"}]}`},
		"empty lease": {&fakeDaemon{}, "lease",
			`{"cluster_id":null,"quorum":false,"leader":null,"lease":null,"pauses":[],"breaker":{"open":false,"reason":null,"since":null,"cure":null},"last_token":0,"voters":[],"applied":0,"lease_unknown_since":null}`},
	} {
		t.Run(name, func(t *testing.T) {
			socket := filepath.Join(tempDir(t), "s")
			startServer(t, Options{Socket: socket, Daemon: test.daemon})
			c := dialServer(t, socket)
			raw, err := c.Get(t.Context(), test.route)
			if err != nil {
				t.Fatal(err)
			}
			if got := string(bytes.TrimSpace(raw)); got != test.want {
				t.Errorf("got\n%s\nwant\n%s", got, test.want)
			}
		})
	}
}

func TestHistorySurvivesJSONRoundTrip(t *testing.T) {
	want := []model.Record{{ID: "r1", Started: stamp(1), Outcome: model.Failed, Error: "e", OutageSeconds: ptr(2.0)}, {ID: "r0"}}
	socket := filepath.Join(tempDir(t), "s")
	startServer(t, Options{Socket: socket, Daemon: &fakeDaemon{history: want}})
	got, err := dialServer(t, socket).RebuildHistory(t.Context())
	if err != nil || len(got) != 2 || got[0].Outcome != model.Failed || got[1].Outcome != "" || got[0].Started != want[0].Started || *got[0].OutageSeconds != 2 {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestExpiredLeaseIsNotShown(t *testing.T) {
	l := model.ConsensusState{Lease: &model.LeaseInfo{Holder: "db2", Donor: "db3", Phase: model.PhaseCopying}, ExpiredAt: stamp(3)}
	if s := NewStatus("orders", "db1", stamp(9), l); s.Lease != nil || s.LeaseUnknownSince != stamp(3) {
		t.Errorf("status: %+v", s)
	}
	if s := leaseResponse(l); s.Lease != nil || s.LeaseUnknownSince != stamp(3) {
		t.Errorf("lease: %+v", s)
	}
}

func TestAckOf(t *testing.T) {
	open := model.Breaker{Open: true, Reason: "db2 has not left its critical phase", Since: stamp(5)}
	held := func(p model.LeasePhase) *model.LeaseInfo {
		return &model.LeaseInfo{Token: 9, Holder: "db2", ID: "r1", Phase: p, Since: stamp(1)}
	}
	ended := func(o model.Result) []model.Record { return []model.Record{{Token: 9, Outcome: o}} }
	for name, test := range map[string]struct {
		before, after model.ConsensusState
		open, lease   bool
	}{
		"nothing":               {},
		"the breaker":           {before: model.ConsensusState{Breaker: open}, open: true},
		"an overdue lease":      {model.ConsensusState{Breaker: open, Lease: held(model.PhaseCritical)}, model.ConsensusState{History: ended(model.Failed)}, true, true},
		"one that goes on":      {model.ConsensusState{Lease: held(model.PhaseCritical)}, model.ConsensusState{Lease: held(model.PhaseCritical), History: ended("")}, false, false},
		"one that just ended":   {model.ConsensusState{Lease: held(model.PhaseCritical)}, model.ConsensusState{History: ended(model.Healed)}, false, false},
		"a copy that just fell": {model.ConsensusState{Lease: held(model.PhaseCopying)}, model.ConsensusState{History: ended(model.Failed)}, false, false},
	} {
		a := NewAckResponse(test.before, test.after)
		if a.Breaker == nil || a.Breaker.Open != test.open || (a.Lease != nil) != test.lease {
			t.Errorf("%s: %+v, %+v", name, a.Breaker, a.Lease)
		}
	}
}
