package consensus

import (
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

var recordingsDir = flag.String("lease.recorded", "testdata", "where the logs of the releases are")

// recordedEntry is a command and its result, as recorded from a legacy release by testdata/record_test.go.
type recordedEntry struct {
	Index    uint64          `json:"index"`
	Data     json.RawMessage `json:"data"`
	Answer   commandResult   `json:"answer"`
	Snapshot json.RawMessage `json:"snapshot"` // the state after the command; set only in some entries
}

// recordedRuns loads the recorded logs of a legacy release.
func recordedRuns(t *testing.T, release string) (runs [][]recordedEntry) {
	t.Helper()
	f, err := os.Open(filepath.Join(*recordingsDir, release+".json.gz"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err == nil {
		err = json.NewDecoder(z).Decode(&runs)
	}
	if err != nil || len(runs) == 0 {
		t.Fatal(len(runs), err)
	}
	return runs
}

// Each command must get the result that its release gave, and lead to the state in that release's snapshots. That holds
// both from the start of the log and from a snapshot. The migration must preserve the final state.
func TestLegacyLogsReplayUnchanged(t *testing.T) {
	for _, release := range []string{"6f51567", "04993f3", "9dedbcf"} {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			for i, run := range recordedRuns(t, release) {
				m := newStateMachine(newRecordCache(&removalList{}))
				for _, e := range run {
					a, _ := m.Apply(&raft.Log{Index: e.Index, Data: e.Data}).(commandResult)
					if !reflect.DeepEqual(comparableResult(a), comparableResult(e.Answer)) {
						t.Fatalf("run %d, %s: %+v, and then it was %+v", i, e.Data, comparableResult(a), comparableResult(e.Answer))
					}
					if e.Snapshot == nil {
						continue
					}
					if where := firstDifference(t, m.snapshotContents(), e.Snapshot); where != "" {
						t.Fatalf("run %d, at %d: %s", i, e.Index, where)
					}
					if i%2 == 1 {
						m = machineFromSnapshot(t, e.Snapshot)
					}
				}
				checkMigrationKeepsState(t, m, run[len(run)-1].Index+1)
			}
		})
	}
}

// comparableResult returns the parts of a result that do not depend on the wording of messages.
func comparableResult(a commandResult) []any {
	out := []any{a.Code, a.ClusterID}
	if a.Lease != nil {
		out = append(out, *a.Lease)
	}
	if a.Refusal != nil {
		out = append(out, a.Refusal.Guard)
	}
	return out
}

// firstDifference compares the JSON forms of two values, and describes a place where got lacks what want has. It
// returns "" if there is none.
func firstDifference(t rapid.TB, got, want any) string {
	t.Helper()
	var a, b any
	if err := errors.Join(convertViaJSON(got, &a), convertViaJSON(want, &b)); err != nil {
		t.Fatal(err)
	}
	return findMissing(a, b, "")
}

// findMissing is firstDifference for decoded JSON values at path. It ignores the wording of refusals and of the
// breaker's reason.
func findMissing(got, want any, path string) string {
	switch want := want.(type) {
	case map[string]any:
		got, _ := got.(map[string]any)
		for key, value := range want {
			if where := findMissing(got[key], value, path+"."+key); where != "" {
				return where
			}
		}
	case []any:
		got, _ := got.([]any)
		if len(got) != len(want) {
			return fmt.Sprintf("%s is %v, and was %v", path, got, want)
		}
		for i := range want {
			if where := findMissing(got[i], want[i], path); where != "" {
				return where
			}
		}
	default:
		if list, ok := got.([]any); !(ok && len(list) == 0) && got != want && !strings.HasSuffix(path, "refusal.reason") && path != ".breaker.reason" {
			return fmt.Sprintf("%s is %v, and was %v", path, got, want)
		}
	}
	return ""
}

// checkMigrationKeepsState migrates m at the given log index, and fails the test if that changes the state.
func checkMigrationKeepsState(t *testing.T, m *stateMachine, index uint64) {
	t.Helper()
	before := *m.state
	data, _, err := m.evaluate(command{Version: commandVersion, RequestID: "change", Op: opInit, term: 7}, func() time.Time { return time.UnixMilli(before.Clock) })
	if err != nil {
		t.Fatal(err)
	}
	if m.Apply(&raft.Log{Index: index, Term: 8, Data: data}) != false || m.Apply(&raft.Log{Index: index + 1, Term: 7, Data: data}) != true {
		t.Fatal("the change-over counts in another term, or not in its own")
	}
	for i := range before.RecentResults {
		before.RecentResults[i].Serial = uint64(i)
	}
	before.mergeRecords(coreRecords{}, before.Clock)
	if after := restoreFromSnapshot(t, m); firstDifference(t, after.state, before) != "" || after.state.Breaker != before.Breaker || !after.migrated.Load() {
		t.Fatalf("after the change-over %s", firstDifference(t, after.state, before))
	}
}

// In a legacy snapshot, only the messages show why the breaker is open and that a lease has expired.
func TestLegacySnapshotFieldsAreInferredFromMessages(t *testing.T) {
	s := machineFromSnapshot(t, []byte(`{"version":1,"lease":{"token":9,"holder":"db2","id":"r2","overdue":true},"breaker":{"open":true,"reason":"db2 has not left its critical phase: rebuild r2"},
		"history":[{"node":"db2","id":"r2"},{"outcome":"cancelled","error":"its lease expired: the node, or its network, was away"},{"outcome":"cancelled","error":"cancelled by ann"}]}`)).state
	if s.BreakerOpenedFor != s.Lease.rebuildRef() || !s.History[1].Expired || s.History[2].Expired {
		t.Errorf("%+v", s)
	}
}

// A legacy release that reaches the migration entry, or a later snapshot, refuses every lease. Other members ignore any
// command that it still writes.
func TestLegacyReleaseGrantsNothingAfterMigration(t *testing.T) {
	m := newStateMachine(newRecordCache(&removalList{}))
	m.Apply(newLog(1, command{Version: commandVersion, RequestID: "init", Op: opInit, ID: "c1"}))
	byLog := restoreFromSnapshot(t, m)
	data, _, err := m.evaluate(command{Version: commandVersion, RequestID: "change", Op: opInit}, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	m.Apply(&raft.Log{Index: 2, Data: data})
	var asItReads command
	var image snapshotData
	if err := errors.Join(json.Unmarshal(data, &asItReads), convertViaJSON(m.snapshotContents(), &image)); err != nil {
		t.Fatal(err)
	}
	byLog.Apply(newLog(2, asItReads))
	image.Document = nil
	bySnapshot := machineFromSnapshot(t, newLog(0, image).Data)
	bySnapshot.Apply(newLog(2, command{Version: commandVersion, RequestID: "init", Op: opInit, ID: "c2"}))
	acquire := newLog(3, command{Version: commandVersion, RequestID: "a", Op: opAcquire, Node: "db2", TTL: time.Minute, Request: leaseRequest("a")})
	for _, earlier := range []*stateMachine{byLog, bySnapshot} {
		if a, _ := earlier.Apply(acquire).(commandResult); a.Refusal == nil || a.Refusal.Guard != "paused" {
			t.Errorf("%+v", a)
		}
	}
	if m.Apply(acquire) != false || m.state.Lease != nil || len(m.state.Pauses) != 0 {
		t.Errorf("%+v", m.state)
	}
}

// storeLegacyLog leaves all nodes stopped, with the same legacy log. It ends with the given commands.
func (tc *testCluster) storeLegacyLog(commands ...command) {
	tc.t.Helper()
	var servers []raft.Server
	for _, name := range tc.names {
		id := tc.start(name).id
		tc.stop(name)
		servers = append(servers, raft.Server{ID: id, Address: addressOf(id, peerAddress(name))})
	}

	logs := []*raft.Log{{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(raft.Configuration{Servers: servers})}}
	for i, cmd := range append([]command{{Op: opInit, ID: "c1"}, {Op: opAmendRules, ProtocolVersion: protocolLastLegacy}}, commands...) {
		cmd.Version, cmd.RequestID, cmd.At = commandVersion, fmt.Sprint("legacy", i), cmp.Or(cmd.At, time.Now().UnixMilli())
		log := newLog(uint64(len(logs)+1), cmd)
		log.Term = 1
		logs = append(logs, log)
	}
	for _, name := range tc.names {
		store, err := openUnsynced(tc.hosts[name].dir)
		if err != nil {
			tc.t.Fatal(err)
		}
		if err := errors.Join(store.SetUint64([]byte("CurrentTerm"), 1), store.StoreLogs(logs), store.Close()); err != nil {
			tc.t.Fatal(err)
		}
	}
}

// legacyCommands records a primary, a removal whose key is not active yet, a pause, and a critical lease with token 7.
func legacyCommands() []command {
	return []command{
		{Op: opSetPrimary, Primary: &primaryRecord{PrimaryRecord: state.PrimaryRecord{Node: "db1", ServerUUID: "id-db1"}}},
		{Op: opRemove, Removed: []removal{{Removal: model.Removal{Node: "db9"}, Key: "k2"}}},
		{Op: opPause, Pause: &model.Pause{Node: "db1", By: "ann", Reason: "racks"}},
		{Op: opAcquire, Node: "db2", TTL: time.Minute, Request: leaseRequest("a")},
		{Op: opEnterCritical, Node: "db2", Token: 7},
	}
}

// wantLegacyState fails the test unless the node has migrated, and has kept what legacyCommands recorded.
func (tc *testCluster) wantLegacyState(name string) {
	tc.t.Helper()
	s := tc.node(name).State()
	hasLease := s.Lease != nil && s.Lease.Token == 7 && s.Lease.Phase == model.PhaseCritical
	hasPrimary := s.Primary != nil && s.Primary.Node == "db1"
	hasPause := len(s.Pauses) == 1 && s.Pauses[0].Reason == "racks"
	if !tc.stateMachineOf(name).hasMigrated() || s.ClusterID != "c1" || !hasLease || !hasPrimary || !hasPause ||
		len(s.History) != 1 || len(s.AwaitingUpgrade) > 0 || len(tc.node(name).GossipKeys()) == 0 {
		tc.t.Errorf("%s: %+v, keys %v", name, s, tc.node(name).GossipKeys())
	}
}

// A quorum migrates what a legacy release stored, and a member that starts later catches up.
func TestStoredLegacyLogMigratesWithAMemberDown(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.storeLegacyLog(legacyCommands()...)
		tc.start("db1")
		tc.start("db2")
		tc.waitForMigration()
		tc.start("db3")
		tc.waitForMigration()
		time.Sleep(time.Minute)
		tc.waitForEqualDocuments()
		for _, name := range tc.names {
			tc.wantLegacyState(name)
		}
		if _, err := tc.acquire("db3", "b", "db1"); err == nil {
			t.Error("granted twice")
		}
	})
}

func TestStoredLegacyLogSurvivesAQuorumRecovery(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.storeLegacyLog(legacyCommands()...)
		tc.start("db2")
		time.Sleep(time.Minute)
		if err := tc.forceNewCluster("db2", "db1", "db3"); err != nil {
			t.Fatal(err)
		}
		tc.wantLegacyState("db2")
	})
}

// In legacy releases, a clock that was once ahead prolonged cooldowns. After the migration it no longer does.
func TestMigrationResetsAClockThatWasAhead(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(_ *testing.T, cluster *testCluster) {
		cools := model.Budget{NodePerDay: 100, ClusterPerHour: 100, Cooldown: 2 * time.Minute}
		request := leaseRequest("a")
		request.Budget, request.Donor = cools, "db3"
		cluster.storeLegacyLog(
			command{Op: opAcquire, At: time.Now().Add(day).UnixMilli(), Node: "db1", TTL: time.Minute, Request: request},
			command{Op: opRelease, Node: "db1", Token: 4, Record: &model.Record{Outcome: model.Healed}})
		cluster.startAll()
		cluster.waitForMigration()

		tc := skewedCluster{testCluster: cluster}
		tc.wantHeal("db1", cools, "cooldown")
		time.Sleep(2*time.Minute + 5*time.Second)
		tc.wantHeal("db1", cools, "")
		tc.wantHeal("db1", model.Budget{NodePerDay: 2, ClusterPerHour: 100}, "budget-node")
	})
}

// The first entry is a migration, because 0.6 starts a document in no other way.
func TestNewClusterWritesNoLegacyCommand(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		inst, done := tc.node(tc.leader()).instance()
		defer done()

		var kinds []string
		for index := uint64(1); index <= inst.raft.AppliedIndex(); index++ {
			var log raft.Log
			if err := inst.store.GetLog(index, &log); err != nil {
				t.Fatal(err)
			}
			var entry struct{ Begin, Write json.RawMessage }
			switch {
			case log.Type != raft.LogCommand:
			case json.Unmarshal(log.Data, &entry) == nil && entry.Write != nil:
				kinds = append(kinds, "write")
			case entry.Begin != nil:
				kinds = append(kinds, "begin")
			default:
				t.Errorf("a legacy command: %s", log.Data)
			}
		}
		if kinds = slices.Compact(kinds); !slices.Equal(kinds, []string{"begin", "write"}) {
			t.Errorf("the log has %v", kinds)
		}
	})
}

// The legacy format allows only one pause per node, so that pause must stand for both.
func TestLegacyPausesOfTwoOperatorsAreMerged(t *testing.T) {
	racks := model.Pause{By: "ann", Reason: "racks", Until: state.StampOf(time.Now().Add(time.Hour))}
	backup := model.Pause{By: "bob", Reason: "backup", Until: state.StampOf(time.Now().Add(time.Minute))}
	merged := racks
	for range 2 {
		merged = mergeLegacyPause(backup, []model.Pause{merged})
		if merged.Reason != "backup; and by ann: racks" || merged.Until != racks.Until {
			t.Errorf("%+v", merged)
		}
	}
}

// The node gets no lease. It is told why, and still learns who the primary is. The leader reports it until its upgrade.
func TestOutdatedSidecarIsRejected(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		lead := tc.leader()
		old := tc.otherNode(lead)
		tc.restartWithProtocol(old, state.OutdatedProtocol)
		time.Sleep(10 * time.Second)

		if err := tc.node(old).ReadBarrier(t.Context()); err != nil {
			t.Error(err)
		}
		if _, err := tc.acquire(old, "a", lead); err == nil || !strings.Contains(err.Error(), state.OutdatedSidecarMessage(old)) {
			t.Errorf("it asks for the lease: %v", err)
		}
		if s := tc.node(lead).State(); !slices.Equal(s.Downgraded, []string{old}) {
			t.Errorf("%s: %+v", lead, s)
		}

		tc.restartWithProtocol(old, state.PreviousProtocol)
		tc.mustAcquireEventually(old, "a", lead)
		tc.waitUntil("it is named no more", func() bool { return len(tc.node(lead).State().Downgraded) == 0 })
	})
}

// A legacy release that ran past the migration has written a snapshot without the document. Such a node reports what to
// do, confirms no token, and gives up leadership. Its state never replaces the cluster's document.
func TestNodeWithALogGapStopsParticipating(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.waitForMigration()
		lead := tc.leader()
		behind := tc.otherNode(lead)
		forget := func() *stateMachine {
			time.Sleep(10 * time.Second)
			m := tc.stateMachineOf(behind)
			m.mu.Lock()
			defer m.mu.Unlock()
			m.doc, m.state = document{}, newClusterState()
			return m
		}
		m := forget()
		if err := tc.node(lead).Pause(t.Context(), model.Pause{Node: "db1"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		if s := tc.node(behind).State(); !strings.Contains(s.InvalidReason, "remove raft/") || s.Refused != "" || s.Quorum {
			t.Errorf("%+v", s)
		}
		if _, err := m.Snapshot(); err == nil || tc.forceNewCluster(behind, lead) == nil {
			t.Error("a snapshot, or a new group, would hide the gap")
		}
		tc.restartWithProtocol(behind, state.CurrentProtocol)
		forget() // this time no write reveals the gap
		tc.transferLeadership(tc.leader(), behind)
		tc.waitUntil("it has led, and given up", func() bool { return tc.node(behind).restarts.Load() > 0 })
		if s := tc.node(tc.leader()).State(); len(s.Pauses) != 1 {
			t.Errorf("%+v", s)
		}
	})
}
