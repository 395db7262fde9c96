package consensus

import (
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
	data, _, err := m.evaluate(command{Version: commandVersion, RequestID: "change", Op: opMigrate, term: 7}, func() time.Time { return time.UnixMilli(before.Clock) })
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
	data, _, err := m.evaluate(command{Version: commandVersion, RequestID: "change", Op: opMigrate}, time.Now)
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

// bootstrapWithProtocol starts all nodes with a legacy protocol version, and forms their Raft cluster directly.
func (tc *testCluster) bootstrapWithProtocol(protocolVersion int) {
	tc.t.Helper()
	tc.setProtocol(protocolVersion, tc.names...)
	var servers []raft.Server
	for _, name := range tc.names {
		id := tc.start(name).id
		servers = append(servers, raft.Server{ID: id, Address: addressOf(id, peerAddress(name))})
	}
	inst, done := tc.node(tc.names[0]).instance()
	defer done()
	if err := inst.raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error(); err != nil {
		tc.t.Fatal(err)
	}
	tc.leader()
}

// The migration waits for that member whether it is running or not. Other members may be downgraded until then, and a
// lease survives the whole process.
func TestMigrationWaitsForTheLastMember(t *testing.T) {
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.bootstrapWithProtocol(protocolLastLegacy)
		awaited := func(want ...string) {
			t.Helper()
			time.Sleep(time.Minute)
			if s := tc.node("db1").State(); !slices.Equal(s.AwaitingUpgrade, want) || tc.stateMachineOf("db1").hasMigrated() {
				t.Fatalf("want %v awaited: %+v", want, s)
			}
		}
		tc.restartWithProtocol("db1", protocolDocument)
		tc.leader()
		l := tc.mustAcquireEventually("db1", "a", "db2")
		if err := l.EnterCritical(t.Context()); err != nil {
			t.Fatal(err)
		}
		tc.restartWithProtocol("db2", protocolDocument)
		awaited("db3")
		tc.restartWithProtocol("db2", protocolLastLegacy)
		tc.restartWithProtocol("db3", protocolDocument)
		awaited("db2")
		tc.stop("db2")
		awaited("db2")
		tc.restartWithProtocol("db2", protocolDocument)
		tc.waitForMigration()
		if _, err := tc.acquire("db3", "b", "db2"); err == nil {
			t.Fatal("granted twice")
		}
		if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
			t.Fatal(err)
		}
		if next := tc.mustAcquire("db3", "b", "db2"); next.Token() <= l.Token() || len(tc.node("db1").State().AwaitingUpgrade) > 0 {
			t.Errorf("token %d after %d; %+v", next.Token(), l.Token(), tc.node("db1").State())
		}
	})
}

// The node gets no log entry, vote or lease, not even from a member that has just started. It is told why, and still
// learns who the primary is. The others report it as downgraded, and it rejoins after an upgrade.
func TestNodeDowngradedAfterMigrationIsRejected(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.waitForMigration()
		time.Sleep(time.Second) // until it is on disk
		tc.stopAll()
		tc.restartWithProtocol("db3", protocolLastLegacy)
		tc.start("db2")
		time.Sleep(time.Minute)
		if s := tc.node("db2").State(); s.Quorum || !slices.Equal(s.Downgraded, []string{"db3"}) {
			t.Fatalf("a leader is elected with its vote, or it is not named: %+v", s)
		}
		tc.start("db1")
		lead := tc.leader()
		if err := tc.node(lead).Pause(t.Context(), model.Pause{Node: "db1"}); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			time.Sleep(20 * time.Second)
			if err := tc.node(tc.leader()).YieldLeadership(t.Context()); err != nil {
				t.Errorf("the leader hands over to it: %v", err)
			}
		}
		const says = "the sidecar of db3 runs an older release that cannot read the cluster's Raft log: upgrade it"
		if err := errors.Join(tc.node("db1").SetPrimary(t.Context(), nil, state.PrimaryRecord{Node: "db3", ServerUUID: "id", By: "ann"}, nil), tc.node("db3").ReadBarrier(t.Context())); err != nil {
			t.Fatal(err)
		}
		if s := tc.node("db3").State(); s.Refused != "" || s.Quorum || len(s.Pauses) > 0 || s.Primary == nil {
			t.Errorf("db3: %+v", s)
		}
		if _, err := tc.acquire("db3", "a", "db2"); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("it asks for the lease: %v", err)
		}
		if s := tc.node("db1").State(); !slices.Equal(s.Downgraded, []string{"db3"}) {
			t.Errorf("db1: %+v", s)
		}
		tc.restartWithProtocol("db3", protocolDocument)
		tc.waitForEqualDocuments()
		tc.mustAcquireEventually("db3", "a", "db2")
		tc.waitUntil("it is named no more", func() bool { return len(tc.node("db1").State().Downgraded) == 0 })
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
		tc.restartWithProtocol(behind, protocolDocument)
		forget() // this time no write reveals the gap
		tc.transferLeadership(tc.leader(), behind)
		tc.waitUntil("it has led, and given up", func() bool { return tc.node(behind).restarts.Load() > 0 })
		if s := tc.node(tc.leader()).State(); len(s.Pauses) != 1 {
			t.Errorf("%+v", s)
		}
	})
}
