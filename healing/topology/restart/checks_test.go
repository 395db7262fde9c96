package restart

import (
	"errors"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// healthyReplica returns the facts of db2 in a healthy cluster of three, in which both replicas acknowledge commits.
func healthyReplica() *facts {
	running := state.ThreadStatus{Running: state.ThreadRunning}
	record := &state.PrimaryRecord{Node: "db1", ServerUUID: "db1"}
	f := &facts{
		node:           "db2",
		cluster:        model.ConsensusState{Quorum: true, Primary: record, Members: []string{"db1", "db2", "db3"}},
		view:           state.View{Self: "db2", Primary: record, Nodes: map[string]state.NodeView{}},
		maxReportAge:   time.Minute,
		startsReadOnly: true,
		self: state.Observation{
			Reachable: true, ReadOnly: true, SemiSync: state.SemiSync{Replica: true},
			Sources: []state.SourceStatus{{Receiver: running, Applier: running}},
		},
		primary: state.Observation{Reachable: true, ServerUUID: "db1", SemiSync: state.SemiSync{On: true, Clients: 2, RequiredAcks: 1}},
	}
	for _, name := range f.cluster.Members {
		f.view.Nodes[name] = state.NodeView{Alive: true, HasReport: true, Report: state.Report{Node: name, Reachable: true}}
	}
	return f
}

func onlyAcknowledger(mode state.SemiSyncMode) func(*facts) {
	return func(f *facts) {
		f.cluster.Primary.SemiSync = &state.ManagedSemiSync{Mode: mode, Acknowledgers: []state.Acknowledger{{Node: "db2"}}}
	}
}

func TestSafetyChecksFailOrWarn(t *testing.T) {
	stopApplier := func(f *facts) { f.self.Sources[0].Applier.Running = state.ThreadStopped }
	overrideAll := model.RestartRequest{Override: OverridableGuards()}

	for _, c := range []struct {
		name    string
		change  func(*facts)
		req     model.RestartRequest
		failing string
		warns   bool
	}{
		{name: "healthy", change: func(*facts) {}},
		{name: "no quorum", change: func(f *facts) { f.cluster.Quorum = false }, req: overrideAll, failing: "lease"},
		{name: "lease held", change: func(f *facts) { f.cluster.Lease = &model.LeaseInfo{Holder: "db3"} }, failing: "lease"},
		{name: "no primary", change: func(f *facts) { f.cluster.Primary = nil }, req: overrideAll, failing: "primary"},
		{name: "primary down", change: func(f *facts) { f.primary.Reachable = false }, req: overrideAll, failing: "primary"},
		{name: "is the primary", change: func(f *facts) { f.node = "db1" }, req: overrideAll, failing: "replica"},
		{name: "promoted by hand", change: func(f *facts) { f.self.ReadOnly = false }, req: overrideAll, failing: "replica"},
		{name: "GTIDs would be off", change: func(f *facts) { f.lostSettings = []model.LostSetting{{Name: "gtid_mode", Fatal: true}} }, failing: "option-files"},
		{name: "sync_binlog would be off", change: func(f *facts) { f.lostSettings = []model.LostSetting{{Name: "sync_binlog"}} }, warns: true},
		{name: "broken, by name", change: stopApplier, warns: true},
		{name: "broken, with --all", change: stopApplier, req: model.RestartRequest{Rolling: true}, failing: "replica"},
		{name: "other node down", change: func(f *facts) { delete(f.view.Nodes, "db3") }, failing: "nodes-up"},
		{name: "overridden", change: func(f *facts) { delete(f.view.Nodes, "db3") }, req: overrideAll},
		{name: "too few serve", change: func(f *facts) { f.keepServing = 3 }, failing: "keep-serving"},
		{name: "own semi-sync needs it", change: func(f *facts) { f.primary.SemiSync.RequiredAcks = 2 }, failing: "semi-sync"},
		{name: "auto needs it", change: onlyAcknowledger(state.SemiSyncAuto), warns: true},
		{name: "strict needs it", change: onlyAcknowledger(state.SemiSyncStrict), req: overrideAll, failing: "semi-sync"},
		{name: "MEMORY table", change: func(f *facts) { f.memoryTables = []model.TableName{{Schema: "shop", Table: "cache"}} }, warns: true},
		{name: "tables not listed", change: func(f *facts) { f.memoryTablesErr = errors.New("timed out") }, warns: true},
		{name: "bad option", change: func(f *facts) { f.optionsErr = errors.New("bad") }, failing: "option-files"},
		{name: "starts writable", change: func(f *facts) { f.startsReadOnly = false }, req: overrideAll, failing: "starts-closed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := healthyReplica()
			c.change(f)
			check := f.evaluate(c.req)

			var failing []string
			for _, guard := range model.Failing(check.Guards) {
				failing = append(failing, guard.ID)
				if guard.Hint == "" {
					t.Errorf("%s fails without a fix", guard.ID)
				}
			}
			if got := strings.Join(failing, " "); got != c.failing || (len(check.Warnings) > 0) != c.warns {
				t.Errorf("failing checks %q, want %q; warnings %q", got, c.failing, check.Warnings)
			}
		})
	}
}
