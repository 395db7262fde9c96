package gossip

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// A changed report is broadcast immediately, and an unchanged one periodically. So an idle cluster sends little, but
// its reports stay fresh.
func TestUnchangedReportsAreBroadcastLessOften(t *testing.T) {
	r := newReportStore("db1", 1000)
	lag := func(s float64) *float64 { return &s }
	say := func(after time.Duration, lag *float64) state.Report {
		return state.Report{Seq: uint64(after), Time: state.StampOf(time.Unix(0, 0).Add(after)),
			Health: state.HealthHealthy, LagSeconds: lag}
	}
	began := time.Now()
	for _, c := range []struct {
		after time.Duration
		lag   *float64
		want  bool
	}{
		{0, lag(0), false},
		{time.Second, lag(0), true},
		{2 * time.Second, lag(0), true},
		{rebroadcastInterval, lag(0), false},
		{rebroadcastInterval + time.Second, lag(1), false},
		{rebroadcastInterval + 2*time.Second, lag(1), true},
		{rebroadcastInterval + 3*time.Second, nil, false},
	} {
		if got := r.isRecentRepeat(say(c.after, c.lag), began.Add(c.after)); got != c.want {
			t.Errorf("after %s: repeats %v, want %v", c.after, got, c.want)
		}
	}
}

// brokenReplicaReport returns the report of a replica whose applier has stopped with the given error message, and whose
// rebuild is blocked by a guard.
func brokenReplicaReport(message, executed string) state.Report {
	obs := state.Observation{Reachable: true, Flavor: "mysql", Version: "9.7.4", ReadOnly: true, ServerUUID: "3e11fa47-71ca-11e1-9e33-c80aa9429562", Address: "10.0.0.2:3306", Executed: executed,
		Sources: []state.SourceStatus{{Host: "10.0.0.1", Port: 3306, UUID: "3e11fa47-71ca-11e1-9e33-c80aa9429561", Receiver: state.ThreadStatus{Running: state.ThreadRunning},
			Applier: state.ThreadStatus{Running: state.ThreadStopped, Errno: 1062, Message: message, GTID: "3e11fa47-71ca-11e1-9e33-c80aa9429561:1234"}}}}
	s, m := state.Assess(state.Memory{}, state.Inputs{Current: obs}, time.Now())
	r := m.Report(s, nil, obs, obs, time.Now())
	r.Log, r.Outlook = "binlog.000012@2026-01-02T02:04:09.005Z", []state.Condition{{ID: state.RebuildBlocked, Object: "paused", Quoted: "paused by ann: " + message[:20], CustomHint: "`resilver resume`"}}
	return r
}

// publishAndDecode publishes a report, and returns it as the other nodes would receive it.
func publishAndDecode(t *testing.T, r *reportStore, rep state.Report) state.Report {
	t.Helper()
	b, err := r.publish(rep)
	var s reportMessage
	if err != nil || json.Unmarshal(b, &s) != nil {
		t.Fatalf("%s, %v", b, err)
	}
	return s.Report
}

// A report fits even if the server's error quotes a long statement that JSON must escape, and even if an earlier
// release in the cluster needs descriptions as text.
func TestAnyMessageFitsAPacket(t *testing.T) {
	r := newReportStore("db2", maxPacketSize-packetOverhead)
	rep := brokenReplicaReport(strings.Repeat("<&>", 130), strings.Repeat("v:1-5,", 500)+"3e11fa47-71ca-11e1-9e33-c80aa9429562:1-7")
	for range 2 {
		got := publishAndDecode(t, r, rep)
		if said := got.Describe(); said.Plain != rep.Describe().Plain || said.Hint != "`resilver resume`" || !strings.HasSuffix(got.LastGTIDs, ":7") || !got.ReportedState().Has(state.DuplicateKey) {
			t.Errorf("%+v", got)
		}
		if r.ownReport.Describe() != rep.Describe() {
			t.Errorf("its own node lacks it: %+v", r.ownReport.Describe())
		}
		r.merge(reportMessage{Report: state.Report{Node: "db1"}}, time.Now())
	}
}

// Reports normally carry only conditions. A sidecar with a different condition table, or none, also gets them as text,
// and the text in its own reports is shown unchanged.
func TestDescriptionsAreSentOnlyIfConditionTablesDiffer(t *testing.T) {
	r := newReportStore("db2", maxPacketSize-packetOverhead)
	rep := brokenReplicaReport("Worker 1 failed executing transaction '3e11fa47-71ca-11e1-9e33-c80aa9429561:1234' at source log binlog.000012, end_log_pos 8664; Could not execute Write_rows event on table shop.orders; "+
		"Duplicate entry '7' for key 'orders.PRIMARY', Error_code: 1062; handler error HA_ERR_FOUND_DUPP_KEY; the event's source log binlog.000012, end_log_pos 8664", "3e11fa47-71ca-11e1-9e33-c80aa9429561:1-1233")
	same := rep
	same.Node = "db3"
	r.merge(reportMessage{Report: same}, time.Now())
	if got := publishAndDecode(t, r, rep); got.Description != (state.Description{}) || !strings.Contains(got.Describe().Detail, "Duplicate entry '7'") || got.Executed != rep.Executed {
		t.Errorf("among its like: %+v", got)
	}
	earlier := state.Report{Node: "db1", Class: state.ClassStopped, Description: state.Description{Detail: "its words", Plain: "its", Hint: "its cure"}}
	r.merge(reportMessage{Report: earlier}, time.Now())
	if got := publishAndDecode(t, r, rep); !strings.Contains(got.Detail, "Duplicate entry '7'") || got.Plain != rep.Describe().Plain || got.Hint != "`resilver resume`" || earlier.Describe() != earlier.Description {
		t.Errorf("beside an earlier release: %+v", got)
	}
}

// If the report did not fit, the node would appear unreachable just when it needs a donor.
func TestManyConditionsFitAPacket(t *testing.T) {
	r := newReportStore("db2", maxPacketSize-packetOverhead)
	rep, long, since := brokenReplicaReport(strings.Repeat("a long row ", 40), ""), strings.Repeat("long.", 12), state.StampOf(time.Now())
	rep.SQLAddress, rep.SourceAddress = long+":3306", long+":3306"
	rep.VirtualIP = state.VirtualIPReport{Address: "fd12:3456:789a:bcde:f012:3456:789a:bcde", Held: true}
	rep.Outlook[0].CustomHint = strings.Repeat("a long way ", 30)
	rep.Outlook = append(rep.Outlook, state.Condition{ID: state.UnappliedExpiring, At: since, Span: 600})
	for _, id := range []state.ID{state.ObjectsMissing, state.ErrantTransactions, state.RowsDiffer, state.Filtered} {
		rep.Conditions = append(rep.Conditions, state.Condition{ID: id, Since: since, Node: long, Quoted: long})
	}
	for range 2 {
		if got := publishAndDecode(t, r, rep); len(got.Conditions) != len(rep.Conditions) || !strings.HasPrefix(got.Describe().Detail, "replication stopped at a duplicate key") {
			t.Errorf("%+v", got)
		}
		r.merge(reportMessage{Report: state.Report{Node: "db1"}}, time.Now())
	}
}
