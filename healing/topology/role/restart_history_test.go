package role

import (
	"strings"
	"testing"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

// newRestoredPrimaryCheck returns the restart check of db1, which was promoted with db2:11-20 and has restarted without
// those transactions. It also returns the status of db2, which has them.
func newRestoredPrimaryCheck() (*restartCheck, *model.FailoverStatus) {
	replica := &model.FailoverStatus{}
	replica.Observation = state.Observation{Reachable: true, Flavor: "mysql", VersionNumber: 90704, ServerUUID: modeltest.UUID("db2"), Executed: modeltest.GTIDs("db1:1-10,db2:11-20")}
	replica.History = &model.HistoryStatus{}

	return &restartCheck{
		primary: &state.Observation{ServerUUID: modeltest.UUID("db1"), Executed: modeltest.GTIDs("db1:1-10"), StartedAt: time.Now()},
		failoverPlan: &failoverPlan{
			record: &state.PrimaryRecord{
				Node: "db1", ServerUUID: modeltest.UUID("db1"), PromotedGTIDs: modeltest.GTIDs("db1:1-10,db2:11-20"),
				Since: state.StampOf(time.Now().Add(-time.Hour)), Lease: &state.PrimaryLease{},
			},
			dataNodes: []string{"db1", "db2"},
			replicas:  map[string]*model.FailoverStatus{"db2": replica},
		},
	}, replica
}

// seenWritable returns a replica's report of when it last saw db1 writable, and with which GTIDs.
func seenWritable(ago time.Duration, executed string) model.LastWritable {
	return model.LastWritable{ServerUUID: modeltest.UUID("db1"), At: state.StampOf(time.Now().Add(-ago)), Executed: executed}
}

func mustFindAhead(t *testing.T, check *restartCheck) {
	t.Helper()
	if err := check.findAhead(); err != nil {
		t.Fatal(err)
	}
}

func mustRank(t *testing.T, check *restartCheck) promotion.Ranking {
	t.Helper()
	ranking, err := promotion.Rank(check.rankingInput())
	if err != nil {
		t.Fatal(err)
	}
	return ranking
}

func TestRestartCheckFindsLostTransactions(t *testing.T) {
	type status = model.FailoverStatus
	for name, tc := range map[string]struct {
		change func(*restartCheck, *status)
		lost   string
	}{
		"transactions from before its promotion": {func(*restartCheck, *status) {}, modeltest.GTIDs("db2:11-20")},
		"transactions from after its promotion":  {func(_ *restartCheck, s *status) { s.Observation.Executed += "," + modeltest.GTIDs("db1:21-22") }, modeltest.GTIDs("db1:21-22,db2:11-20")},
		"only transactions that a replica has":   {func(_ *restartCheck, s *status) { s.Observation.Executed = modeltest.GTIDs("db1:1-10,db2:11-12") }, modeltest.GTIDs("db2:11-12")},
		"transactions from an external source": {func(_ *restartCheck, s *status) {
			s.Observation.Executed = modeltest.GTIDs("db1:1-10,feed:21-30")
			s.History.LastWritable = seenWritable(time.Minute, s.Observation.Executed)
		}, modeltest.GTIDs("feed:21-30")},
		"a record of the previous release": {func(c *restartCheck, s *status) {
			c.record.PromotedGTIDs = ""
			s.History.LastWritable = seenWritable(time.Minute, s.Observation.Executed)
		}, modeltest.GTIDs("db2:11-20")},
		"a failover by the previous release": {func(c *restartCheck, s *status) {
			c.record.RoleChange = &state.RoleChange{Stage: state.StageDone, Failover: &state.Failover{PromotedGTIDs: c.record.PromotedGTIDs}}
			c.record.PromotedGTIDs = ""
			s.History = nil
		}, modeltest.GTIDs("db2:11-20")},
		"not errant transactions": {func(c *restartCheck, s *status) {
			c.primary.Executed = c.record.PromotedGTIDs
			s.Observation.Executed = modeltest.GTIDs("db1:1-10,db2:11-21")
		}, ""},
		"not dataless transactions": {func(_ *restartCheck, s *status) { s.Dataless.GTIDs = modeltest.GTIDs("db2:11-20") }, ""},
		"not those that a failover discarded": {func(c *restartCheck, s *status) {
			c.record.PromotedGTIDs = modeltest.GTIDs("db1:1-10")
			s.Observation.Executed = modeltest.GTIDs("db1:1-10,db3:11-20")
			s.History.LastWritable = seenWritable(2*time.Hour, s.Observation.Executed)
		}, ""},
		"not those that an operator discarded": {func(c *restartCheck, _ *status) {
			c.consensus.Accepted = &model.Acceptance{Node: "db1", At: state.StampOf(time.Now()), Divergences: []model.Divergence{{Node: "db2"}}}
		}, ""},
		"transactions from after an accept": {func(c *restartCheck, s *status) {
			at := state.StampOf(time.Now().Add(-time.Minute))
			c.consensus.Accepted = &model.Acceptance{Node: "db1", At: at, Position: model.AcceptedPosition{At: at, ServerUUID: modeltest.UUID("db1"), Executed: modeltest.GTIDs("db1:1-10")}}
			s.Observation.Executed += "," + modeltest.GTIDs("db1:21-22")
		}, modeltest.GTIDs("db1:21-22")},
	} {
		check, replica := newRestoredPrimaryCheck()
		tc.change(check, replica)
		mustFindAhead(t, check)
		if check.lostGTIDs != tc.lost {
			t.Errorf("%s: lost %q, want %q", name, check.lostGTIDs, tc.lost)
		}
	}
}

// db1 was promoted at 0-2-900. The replica has received 0-1-7, after the last probe that found db1 writable.
func TestWritesAfterABinaryLogResetCountAsLost(t *testing.T) {
	for name, tc := range map[string]struct{ primary, lost string }{
		"written after a reset":            {"0-1-5", "0-1-7"},
		"discarded by an earlier failover": {"0-1-5,0-2-900", ""},
	} {
		check, replica := newRestoredPrimaryCheck()
		check.record.ServerUUID = "server-id:1"
		check.record.PromotedGTIDs = "0-1-5,0-2-900"
		check.primary = &state.Observation{ServerUUID: "server-id:1", Executed: tc.primary}
		replica.Observation.Executed = "0-1-7"
		replica.History.LastWritable = model.LastWritable{ServerUUID: "server-id:1", At: state.StampOf(time.Now()), Executed: tc.primary}

		mustFindAhead(t, check)
		if check.lostGTIDs != tc.lost {
			t.Errorf("%s: lost %q, want %q", name, check.lostGTIDs, tc.lost)
		}
	}
}

func TestRestoredPrimaryWaitsForReplicasThatAreDown(t *testing.T) {
	check, replica := newRestoredPrimaryCheck()
	replica.Observation = state.Observation{}
	mustFindAhead(t, check)
	if _, blocker := check.decide(time.Hour); blocker.ID == "" {
		t.Error("it is made writable")
	}
}

func TestPrimaryWaitsBrieflyForTheFirstReplica(t *testing.T) {
	check, replica := newRestoredPrimaryCheck()
	check.coldStart = true
	check.record.PromotedGTIDs = ""
	replica.Observation = state.Observation{}
	mustFindAhead(t, check)

	for waited, want := range map[time.Duration]state.ID{0: state.CrashCheck, restartWait: ""} {
		if _, blocker := check.decide(waited); blocker.ID != want {
			t.Errorf("after %s: %q", waited, blocker.ID)
		}
	}
}

func TestDowntimeStartsBeforeTheHostDied(t *testing.T) {
	check, replica := newRestoredPrimaryCheck()
	replica.History.LastWritable = seenWritable(43*time.Second, "")
	if got := new(Reconciler).downtimeStart(check); !got.Equal(replica.History.LastWritable.At.Time) {
		t.Errorf("the downtime is %s", time.Since(got.Time))
	}
}

func TestDiscardedTransactionsAreNeitherPromotedNorFetched(t *testing.T) {
	at := state.StampOf(time.Now())
	listed := model.Divergence{Node: "db2", DataID: "old"}
	unknown := model.Divergence{Node: "db2", UnknownReason: "down"}
	for name, tc := range map[string]struct {
		entry    model.Divergence
		history  *model.HistoryStatus
		eligible bool
	}{
		"the replica has not seen the accept":      {listed, &model.HistoryStatus{DataID: "old"}, false},
		"the replica has not reported the discard": {listed, &model.HistoryStatus{DataID: "old", Applied: at, Discarded: true}, false},
		"the previous release":                     {listed, nil, false},
		"rebuilt":                                  {listed, &model.HistoryStatus{DataID: "new"}, true},
		"not compared yet":                         {unknown, &model.HistoryStatus{}, false},
		"compared later":                           {unknown, &model.HistoryStatus{Applied: at}, true},
	} {
		check, replica := newRestoredPrimaryCheck()
		running := state.ThreadStatus{Running: state.ThreadRunning}
		replica.Observation.Sources = []state.SourceStatus{{UUID: modeltest.UUID("db1"), Receiver: running, Applier: running, AutoPosition: true, Lag: state.Lag{Known: true}}}
		replica.Observation.LogBin = true
		replica.Observation.LogUpdates = true
		replica.Observation.ReadOnly = true
		replica.Diagnosis.Class = state.ClassHealthy
		replica.Report.Class = state.ClassHealthy
		replica.History = tc.history
		check.attempt = newFailoverAttempt()
		check.consensus.Accepted = &model.Acceptance{Node: "db1", At: at, Divergences: []model.Divergence{tc.entry}}

		db2 := mustRank(t, check)[0]
		if db2.Eligible() != tc.eligible || db2.Complete != tc.eligible {
			t.Errorf("%s: refused for %q, cannot serve for %q", name, db2.FirstRefusal().Reason, db2.CannotServeReason)
		}
	}
}

func TestLossBeforeThePrimaryWasLastWritableDoesNotBlockARestart(t *testing.T) {
	check, replica := newRestoredPrimaryCheck()
	replica.Observation = state.Observation{}
	replica.History.LastWritable = seenWritable(time.Minute, check.primary.Executed)
	mustFindAhead(t, check)
	if _, blocker := check.decide(0); blocker.ID != "" {
		t.Error(blocker.Detail())
	}
}

func TestDiscardedTransactionsAreNoLoss(t *testing.T) {
	for name, tc := range map[string]struct {
		received string
		started  time.Time
		lost     string
	}{
		"only discarded transactions": {modeltest.GTIDs("db1:1-12"), time.Time{}, ""},
		"later transactions too":      {modeltest.GTIDs("db1:1-14"), time.Time{}, modeltest.GTIDs("db1:13-14")},
		"perhaps fetched again":       {modeltest.GTIDs("db1:1-12"), time.Now().Add(time.Hour), modeltest.GTIDs("db1:11-12")},
	} {
		check, replica := newRestoredPrimaryCheck()
		replica.Observation.Executed = modeltest.GTIDs("db1:1-10")
		replica.Observation.StartedAt = tc.started
		replica.Observation.Sources = []state.SourceStatus{{UUID: modeltest.UUID("db1"), Retrieved: tc.received, Delay: 3600}}
		check.attempt = newFailoverAttempt()
		check.consensus.Accepted = &model.Acceptance{At: state.StampOf(time.Now()), Divergences: []model.Divergence{{Node: "db2", AllGTIDs: modeltest.GTIDs("db1:11-12")}}}
		check.ranking = mustRank(t, check)

		if err := check.findLoss(&promotion.Candidate{Expected: modeltest.Set(modeltest.GTIDs("db1:1-10"))}); err != nil {
			t.Fatal(err)
		}
		if check.missingGTIDs != tc.lost {
			t.Errorf("%s: lost %q, want %q", name, check.missingGTIDs, tc.lost)
		}
	}
}

func TestUnfinishedComparisonIsExplained(t *testing.T) {
	check, replica := newRestoredPrimaryCheck()
	replica.Observation.LogBin = true
	replica.Observation.LogUpdates = true
	replica.Observation.ReadOnly = true
	replica.Diagnosis.Class = state.ClassHealthy
	replica.Report.Class = state.ClassHealthy
	replica.History.CompareError = "permission denied"
	check.attempt = newFailoverAttempt()
	check.consensus.Accepted = &model.Acceptance{Node: "db1", At: state.StampOf(time.Now()), Divergences: []model.Divergence{{Node: "db2", UnknownReason: "down"}}}

	refusal := mustRank(t, check)[0].FirstRefusal()
	if !strings.Contains(refusal.Reason, "permission denied") || !strings.Contains(refusal.Fix, "--role-only db2") {
		t.Errorf("%+v", refusal)
	}
}
