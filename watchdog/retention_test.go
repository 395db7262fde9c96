package watchdog

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

func TestPurgeWarningReachesReplicaStatusAndPlan(t *testing.T) {
	const needs, due = "the binary logs that it still needs ", "; after that it needs a full rebuild"
	at := state.StampOf(Now.Add(3*time.Hour + time.Minute))
	for name, c := range map[string]struct {
		at   state.Stamp
		is   state.ID
		runs state.Thread
		want string
	}{
		"in time":      {at, state.ThreadsStopped, state.ThreadStopped, needs + "expire on the primary at " + at.String() + ", in 3h01m" + due},
		"late":         {state.StampOf(Now.Add(-time.Second)), state.ThreadsStopped, state.ThreadStopped, needs + "expire on the primary at " + state.StampOf(Now.Add(-time.Second)).String() + due},
		"too late":     {state.StampOf(time.Unix(0, 0)), state.ThreadsStopped, state.ThreadStopped, needs + "have been purged on the primary, so it needs a full rebuild"},
		"known by now": {state.StampOf(time.Unix(0, 0)), state.Purged, state.ThreadStopped, ""},
		"it still receives": {at, state.Lagging, state.ThreadRunning, "the binary logs of the transactions that it has not applied yet expire on the primary at " + at.String() +
			", in 3h01m; after that, losing its relay logs means a full rebuild"},
		"nothing": {state.Stamp{}, state.ThreadsStopped, state.ThreadStopped, ""},
	} {
		in := Broken()
		in.State = InState(c.is)
		in.Facts.Self.Sources[0].Receiver.Running = c.runs
		Change(in.View, "db1", func(n *state.NodeView) {
			if !c.at.IsZero() {
				n.Purges = map[string]state.Stamp{"db2": c.at, "db3": at}
			}
		})
		if got := strings.Join(policy.Decide(in, Now).Warnings, "|"); got != c.want {
			t.Errorf("%s: plan warns %q, want %q", name, got, c.want)
		}
		l := &Loop{opts: LoopOptions{Policy: Fixed(in.Policy)}, state: in.State, obs: in.Facts.Self, purgeDeadline: model.PurgeTime(in.View, "db2", in.Policy.MaxReportAge)}
		if got := statusDescription(l).Detail; !strings.HasSuffix(got, c.want) {
			t.Errorf("%s: status says %q, want %q", name, got, c.want)
		}
	}
	v := Change(Cluster(), "db1", func(n *state.NodeView) { n.Purges, n.Age = map[string]state.Stamp{"db2": at}, time.Minute })
	if got := model.PurgeTime(v, "db2", 5*time.Second); !got.IsZero() {
		t.Errorf("an old word counts: %s", got)
	}
}
