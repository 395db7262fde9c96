package promotion

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

func mustRank(cluster Cluster) Ranking {
	ranking, err := Rank(cluster)
	if err != nil {
		panic(err)
	}
	return ranking
}

const primaryGTIDs = "0-1-100"

// healthyNode returns a healthy MariaDB replica of db1 with this server id, which has all of the primary's GTIDs.
func healthyNode(id int) Node {
	n := Node{Name: fmt.Sprint("db", id), WillRepoint: true}
	n.PrimarySettings = model.PrimarySettings{
		HasSemiSyncSource:      true,
		HasSemiSyncReplica:     true,
		SemiSyncReplicaEnabled: true,
		Scheduler:              true,
	}
	n.Diagnosis.Class = state.ClassHealthy
	n.Report.Class = state.ClassHealthy
	n.Report.Reachable = true

	running := state.ThreadStatus{Running: state.ThreadRunning}
	n.Observation = state.Observation{
		Reachable:     true,
		Flavor:        "mariadb",
		VersionNumber: 101118,
		ServerUUID:    fmt.Sprint("server-id:", id),
		ReadOnly:      true,
		LogBin:        true,
		LogUpdates:    true,
		Executed:      primaryGTIDs,
		Sources: []state.SourceStatus{{
			UUID:         "server-id:1",
			Receiver:     running,
			Applier:      running,
			AutoPosition: true,
			Lag:          state.Lag{Known: true},
		}},
	}
	return n
}

// rankPair applies change to two healthy replicas, db2 and db3, and ranks them. Without a change db2 is first.
func rankPair(purpose Purpose, change func(db2, db3 *Node)) Ranking {
	db2, db3 := healthyNode(2), healthyNode(3)
	cluster := Cluster{Purpose: purpose, MaxLag: 10 * time.Second, Primary: Primary{
		Name: "db1", ServerUUID: "server-id:1", LastSeen: &state.Observation{Executed: primaryGTIDs}, RequiredAcks: 1, Events: 1, Scheduler: true,
	}}
	if purpose == Switchover {
		cluster.Primary.Node = new(healthyNode(1))
	}
	change(&db2, &db3)
	cluster.Replicas = []Node{db2, db3}
	return mustRank(cluster)
}

func sourceOf(n *Node) *state.SourceStatus { return n.Observation.Source() }

// withCondition returns a change that makes db2 report a condition. The condition quotes text that no refusal may
// repeat.
func withCondition(id state.ID) func(db2, _ *Node) {
	return func(db2, _ *Node) { db2.Report.Conditions = []state.Condition{{ID: id, Quoted: "secret"}} }
}

// The possible outcomes of a ranking for db2.
const (
	first   = "first"
	second  = "second"
	refused = "refused"
)

// defects lists what can be wrong with db2, and the outcome for db2 under each Purpose.
var defects = map[string]struct {
	change func(db2, db3 *Node)
	want   [3]string // by Purpose: switchover, failover, advice
}{
	"none":              {func(_, _ *Node) {}, [3]string{first, first, first}},
	"no answer":         {func(db2, _ *Node) { *db2 = Node{Name: "db2", UnreachableReason: "down"} }, [3]string{refused, refused, refused}},
	"writable":          {func(db2, _ *Node) { db2.Observation.ReadOnly = false }, [3]string{refused, refused, refused}},
	"a stopped applier": {func(db2, _ *Node) { sourceOf(db2).Applier.Running = state.ThreadStopped }, [3]string{refused, refused, refused}},
	"a lost source":     {func(db2, _ *Node) { sourceOf(db2).Receiver.Running = state.ThreadConnecting }, [3]string{refused, first, first}},
	"a refused login": {func(db2, _ *Node) {
		sourceOf(db2).Receiver = state.ThreadStatus{Running: state.ThreadConnecting, Errno: 1045}
	}, [3]string{refused, first, first}},
	"a read lock":      {func(db2, _ *Node) { db2.Lock.Kind = model.GlobalReadLock }, [3]string{refused, refused, refused}},
	"a backup lock":    {func(db2, _ *Node) { db2.Lock.Kind = model.BackupLock }, [3]string{refused, refused, refused}},
	"no binary log":    {func(db2, _ *Node) { db2.Observation.LogBin = false }, [3]string{refused, refused, refused}},
	"filters":          {func(db2, _ *Node) { sourceOf(db2).Filters = "Replicate_Do_DB=shop" }, [3]string{refused, refused, refused}},
	"a delay":          {func(db2, _ *Node) { sourceOf(db2).Delay = time.Hour }, [3]string{refused, refused, refused}},
	"candidate: never": {withCondition(state.NotCandidate), [3]string{refused, refused, refused}},
	"rows that differ": {withCondition(state.RowsDiffer), [3]string{refused, refused, refused}},
	"a missing table":  {withCondition(state.ObjectsMissing), [3]string{refused, refused, refused}},
	"extra rows":       {withCondition(state.RowsExtra), [3]string{refused, first, first}},
	"a crash":          {withCondition(state.CrashUnverified), [3]string{refused, second, first}},
	"a rebuild": {func(db2, _ *Node) {
		db2.Report.Progress = &state.Progress{Trigger: state.TriggerAuto, Step: state.StepStage}
	}, [3]string{refused, refused, refused}},
	"a drill": {func(db2, _ *Node) {
		db2.Report.Progress = &state.Progress{Trigger: state.TriggerDrill, Step: state.StepStage}
	}, [3]string{refused, first, first}},
	"a pause":        {func(db2, _ *Node) { db2.PausedBy = "ann" }, [3]string{refused, refused, first}},
	"a planned stop": {func(db2, _ *Node) { db2.Stopping = true }, [3]string{refused, second, refused}},
	"errant data":    {func(db2, _ *Node) { db2.Observation.Executed += ",0-2-101" }, [3]string{refused, refused, first}},
	"GTIDs with the primary's id that it never had": {func(db2, _ *Node) { db2.Observation.Executed, db2.Diverged = "0-1-999999", true }, [3]string{refused, refused, first}},
	"errant GTIDs without data": {func(db2, _ *Node) {
		db2.Observation.Executed, db2.Dataless.GTIDs = primaryGTIDs+",0-2-101", "0-2-101"
	}, [3]string{first, first, first}},
	"errant data after dataless GTIDs": {func(db2, _ *Node) {
		db2.Observation.Executed, db2.Dataless.GTIDs = primaryGTIDs+",0-2-102", "0-2-101"
	}, [3]string{refused, refused, first}},
	"a newer release series": {func(db2, _ *Node) { db2.Observation.VersionNumber = 110803 }, [3]string{refused, second, first}},
	"purged logs": {func(db2, db3 *Node) {
		db2.Observation.Purged, db3.Observation.Executed = "0-1-90", "0-1-80"
		sourceOf(db3).Retrieved = primaryGTIDs
	}, [3]string{refused, second, refused}},
	"purged logs that only a broken replica needs": {func(db2, db3 *Node) {
		db2.Observation.Purged, db3.Observation.Executed = "0-1-90", "0-1-80"
		db3.Report.Conditions = []state.Condition{{ID: state.Purged}}
	}, [3]string{first, first, first}},
	"it needs logs that the other has purged": {func(db2, db3 *Node) {
		db3.Observation.Purged, db2.Observation.Executed = "0-1-90", "0-1-80"
	}, [3]string{first, refused, first}},
	"purged logs that only a stopped replica needs": {func(db2, db3 *Node) {
		db2.Observation.Purged, db3.Observation.Executed = "0-1-90", "0-1-80"
		sourceOf(db3).Applier.Running = state.ThreadStopped
	}, [3]string{first, first, refused}},
	"nobody else acknowledges": {func(_, db3 *Node) { db3.PrimarySettings.SemiSyncReplicaEnabled = false }, [3]string{first, second, first}},
	"no semi-sync plugin":      {func(db2, _ *Node) { db2.PrimarySettings.HasSemiSyncSource = false }, [3]string{refused, refused, first}},
	"a scheduler that is off":  {func(db2, _ *Node) { db2.PrimarySettings.Scheduler = false }, [3]string{refused, first, first}},
	"a missing privilege":      {func(db2, _ *Node) { db2.PrimarySettings.MissingGrant = "GRANT EVENT" }, [3]string{refused, second, first}},
	"a scheduler that is disabled": {func(db2, _ *Node) {
		db2.PrimarySettings.Scheduler, db2.PrimarySettings.SchedulerFix = false, "restart it"
	}, [3]string{refused, second, first}},
	"no progress":      {func(db2, _ *Node) { db2.Stalled = true }, [3]string{first, second, first}},
	"lag":              {func(db2, _ *Node) { sourceOf(db2).Lag.Behind = time.Minute }, [3]string{refused, second, second}},
	"less received":    {func(db2, _ *Node) { db2.Observation.Executed = "0-1-99" }, [3]string{first, second, first}},
	"another zone":     {func(db2, _ *Node) { db2.Report.Zone = "b" }, [3]string{second, second, second}},
	"a lower priority": {func(_, db3 *Node) { db3.Priority, db3.Report.Zone, db3.Observation.Executed = 1, "b", "0-1-99" }, [3]string{second, second, second}},
	"a crash, and a higher priority": {func(db2, db3 *Node) {
		withCondition(state.CrashUnverified)(db2, db3)
		db2.Priority = 100
	}, [3]string{refused, second, first}},
}

func TestEachDefectRanksOrRefusesAReplica(t *testing.T) {
	for name, c := range defects {
		for purpose, want := range c.want {
			ranking := rankPair(Purpose(purpose), c.change)
			db2, got := ranking.ByName("db2"), second
			switch {
			case !db2.Eligible():
				got = refused
			case ranking[0] == db2:
				got = first
			}
			obstacle := db2.FirstRefusal()
			if got != want || strings.Contains(obstacle.Reason, "secret") {
				t.Errorf("%s, purpose %d: db2 is %s, want %s: %+v", name, purpose, got, want, obstacle)
			}
			if got == refused && (!strings.Contains(obstacle.Reason, "db2") || Purpose(purpose) == Switchover && obstacle.Fix == "") {
				t.Errorf("%s, purpose %d: the refusal names no node or no fix: %+v", name, purpose, obstacle)
			}
		}
	}
}

// TestFlawedReplicasDoNotDeferToEachOther gives both replicas the same flaw. If each deferred to the other, no node
// would accept writes.
func TestFlawedReplicasDoNotDeferToEachOther(t *testing.T) {
	for flaw, want := range map[state.ID]struct{ primaryAlive, primaryDead bool }{
		state.RowsDiffer: {false, true}, state.ObjectsMissing: {false, true}, state.RowsUnverified: {true, true},
		state.HistoryLost: {false, false}, state.DiscardedHistory: {false, false}, state.RepairUnfinished: {false, false},
	} {
		for receiver, eligible := range map[state.Thread]bool{state.ThreadRunning: want.primaryAlive, state.ThreadConnecting: want.primaryDead} {
			for _, c := range rankPair(Advice, func(db2, db3 *Node) {
				for _, n := range []*Node{db2, db3} {
					n.Report.Conditions, sourceOf(n).Receiver.Running = []state.Condition{{ID: flaw}}, receiver
				}
			}) {
				if c.Eligible() != eligible {
					t.Errorf("%s, receiver %s: %s: %+v", flaw, receiver, c.Name, c.FirstRefusal())
				}
			}
		}
	}
}

// TestAdviceDefersOnlyToAnEligibleReplica gives db3 replication filters, and db2 each defect in turn. db3 must not
// defer to a db2 that is refused too.
func TestAdviceDefersOnlyToAnEligibleReplica(t *testing.T) {
	for name, c := range defects {
		ranking := rankPair(Advice, func(db2, db3 *Node) {
			c.change(db2, db3)
			sourceOf(db3).Filters = "Replicate_Do_DB=shop"
		})
		if db3 := ranking.ByName("db3"); !ranking[0].Eligible() && db3.FirstRefusal().Value == string(state.Filtered) {
			t.Errorf("%s: no replica is eligible: %+v", name, ranking.Refused())
		}
	}
}

// TestAdviceNamesTheLagOfTheBetterReplica checks that the lag is reported, because the better replica's own /candidate
// endpoint may refuse it for that lag.
func TestAdviceNamesTheLagOfTheBetterReplica(t *testing.T) {
	db2 := rankPair(Advice, func(db2, db3 *Node) {
		sourceOf(db2).Filters, sourceOf(db3).Lag.Behind = "Replicate_Do_DB=shop", time.Hour
	}).ByName("db2")
	if db2.Eligible() || db2.BetterLag != time.Hour {
		t.Errorf("%+v, %s", db2.FirstRefusal(), db2.BetterLag)
	}
}

// TestDatalessGTIDHidesNoEarlierWrite has db2 as the former primary up to 0-2-50, with a FLUSH since. db3 lacks the
// last writes of db2, and must not count as complete.
func TestDatalessGTIDHidesNoEarlierWrite(t *testing.T) {
	db2, db3 := healthyNode(2), healthyNode(3)
	db2.Observation.Executed, db2.Dataless = "0-2-51", model.DatalessGTIDs{GTIDs: "0-2-51", Shared: "0-2-50"}
	db3.Observation.Executed = "0-2-40"
	primary := Primary{Name: "db1", ServerUUID: "server-id:1", LastSeen: &state.Observation{Executed: "0-2-50"}}
	ranking := mustRank(Cluster{Purpose: Failover, Primary: primary, Replicas: []Node{db2, db3}})
	if a, b := ranking.ByName("db2"), ranking.ByName("db3"); !a.Eligible() || a.Executed.String() != "0-2-50" || b.Executed.String() != "0-2-40" || b.Complete {
		t.Errorf("db2 has %s, db3 has %s and is complete: %t", a.Executed, b.Executed, b.Complete)
	}
}

// TestSkippedPositionCountsOnlyWhatWasApplied checks that db2's position is not mistaken for the primary's last
// transactions, and that the transactions which db2 did apply still count.
func TestSkippedPositionCountsOnlyWhatWasApplied(t *testing.T) {
	for _, applied := range []string{"0-1-90", "0-1-110"} {
		ranking := rankPair(Failover, func(db2, _ *Node) {
			db2.Observation.Executed, sourceOf(db2).Retrieved = "0-1-999999", "0-1-999999"
			db2.Skipped.Applied = applied
		})
		if db2 := ranking.ByName("db2"); db2.Eligible() || db2.Complete || db2.Received.String() != applied {
			t.Errorf("db2 applied %s: eligible %t, complete %t, received %s", applied, db2.Eligible(), db2.Complete, db2.Received)
		}
		if db3 := ranking.ByName("db3"); !db3.Eligible() || !db3.Complete {
			t.Errorf("db2 applied %s: db3 is complete: %t, %+v", applied, db3.Complete, db3.FirstRefusal())
		}
	}
}

func TestSkippedPositionFixNamesTheConnection(t *testing.T) {
	for connection, want := range map[string]string{
		"":     "run `STOP REPLICA; SET GLOBAL gtid_slave_pos = '0-1-90'; START REPLICA` on db2",
		"main": "run `STOP REPLICA 'main'; SET GLOBAL gtid_slave_pos = '0-1-90'; START REPLICA 'main'` on db2",
	} {
		ranking := rankPair(Failover, func(db2, _ *Node) {
			sourceOf(db2).Channel = connection
			db2.Skipped = model.SkippedPosition{Applied: "0-1-90", Correct: "0-1-90"}
		})
		if got := ranking.ByName("db2").FirstRefusal().Fix; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// TestUncheckedPositionStillCounts covers a position that could not be checked. db2 may really have those transactions,
// so db3 must fetch them first.
func TestUncheckedPositionStillCounts(t *testing.T) {
	ranking := rankPair(Failover, func(db2, _ *Node) {
		db2.Observation.Executed, db2.Skipped.CheckError = "0-1-110", "timeout"
	})
	if db2, db3 := ranking.ByName("db2"), ranking.ByName("db3"); db2.Eligible() || !db2.Complete || db3.Complete {
		t.Errorf("db2: eligible %t, complete %t; db3: complete %t", db2.Eligible(), db2.Complete, db3.Complete)
	}
}

// TestRankDoesNotDependOnTheOrder shuffles the replicas, because every sidecar must make the same choice.
func TestRankDoesNotDependOnTheOrder(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	names := slices.Sorted(maps.Keys(defects))
	for range 200 {
		var replicas []Node
		for id := 2; id <= 5; id++ {
			n, other := healthyNode(id), healthyNode(9)
			defects[names[random.IntN(len(names))]].change(&n, &other)
			n.Name = fmt.Sprint("db", id)
			replicas = append(replicas, n)
		}
		cluster := Cluster{Purpose: Purpose(random.IntN(3)), Replicas: replicas, Primary: Primary{Name: "db1", ServerUUID: "server-id:1"}}
		want := mustRank(cluster).Names()
		random.Shuffle(len(replicas), func(i, j int) { replicas[i], replicas[j] = replicas[j], replicas[i] })
		if got := mustRank(cluster).Names(); !slices.Equal(got, want) {
			t.Fatalf("%v, then %v", want, got)
		}
	}
}

func TestFormerPrimaryCannotFetchItsOwnTransactions(t *testing.T) {
	for executed, eligible := range map[string]bool{"0-2-50": true, "0-2-49": false} {
		db2, db3 := healthyNode(2), healthyNode(3)
		db2.Observation.Sources = nil
		db2.Observation.Executed = executed
		db3.Observation.Executed += ",0-2-50"

		primary := Primary{Name: "db1", ServerUUID: "server-id:1", LastSeen: &db3.Observation}
		ranking := mustRank(Cluster{Purpose: Failover, Primary: primary, Replicas: []Node{db2, db3}})
		if former := ranking.ByName("db2"); former.Eligible() != eligible {
			t.Errorf("at %s: eligible is %t: %s", executed, !eligible, former.FirstRefusal().Reason)
		}
	}
}

func TestUnreadableGTIDsPreventARanking(t *testing.T) {
	for name, field := range map[string]func(*Node) *string{
		"executed":  func(n *Node) *string { return &n.Observation.Executed },
		"purged":    func(n *Node) *string { return &n.Observation.Purged },
		"retrieved": func(n *Node) *string { return &sourceOf(n).Retrieved },
		"dataless":  func(n *Node) *string { return &n.Dataless.GTIDs },
	} {
		for _, text := range []string{"0-1-", modeltest.GTIDs("db1:1-5")} {
			db2 := healthyNode(2)
			*field(&db2) = text

			if _, err := Rank(Cluster{Purpose: Failover, Replicas: []Node{db2, healthyNode(3)}}); err == nil {
				t.Errorf("%s %q was accepted", name, text)
			}
		}
	}
}
