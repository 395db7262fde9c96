package notify

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestPlainText(t *testing.T) {
	for text, want := range map[string]string{
		"<!channel> <@U123> @here ~town #general": "channel (at)U123 (at)here town general",
		"*a* _b_ `c` [d](https://e) &amp;":        "a b c d (https: //e) amp;",
		"a\n> b\u202e":                            "a b",
		`db_1.eu: größe "offline_mode" 5%`:        `db_1.eu: größe "offline_mode" 5%`,
	} {
		if got := plainText(text); got != want {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
	}
}

func TestManualShowsARealMessage(t *testing.T) {
	s := healthySnapshot()
	breakNode(&s.Status.Nodes[1], state.Condition{ID: state.DuplicateKey, Thread: "applier", Errno: 1062})
	now := time.Date(2026, 12, 20, 2, 0, 0, 0, time.UTC)
	var o outbox
	o.prepare("orders", "db3", now)
	o.observe(s, now)
	o.observe(s, now.Add(afterRestart))

	manual, err := os.ReadFile("../../docs/notifications.md")
	if err != nil {
		t.Fatal(err)
	}
	message, _ := json.MarshalIndent(o.Queue[0].Message, "", "  ")
	if !strings.Contains(string(manual), string(message)) {
		t.Errorf("the manual lacks:\n%s", message)
	}
	for kind, spec := range problemKinds {
		if row := "| `" + string(kind) + "` | `" + string(spec.severity) + "` |"; !strings.Contains(string(manual), row) {
			t.Errorf("the manual lacks %s", row)
		}
	}
}

func TestProblems(t *testing.T) {
	fault := func(node int, id state.ID) func(*Snapshot) {
		return func(s *Snapshot) { breakNode(&s.Status.Nodes[node], state.Condition{ID: id}) }
	}
	for name, c := range map[string]struct {
		change func(*Snapshot)
		want   []string
	}{
		"healthy":        {func(*Snapshot) {}, nil},
		"no primary":     {func(s *Snapshot) { s.Status.Writes.Node = "" }, []string{"no-writes"}},
		"new cluster":    {func(s *Snapshot) { s.Status.Writes = &state.Writes{Starting: true} }, nil},
		"blocked":        {func(s *Snapshot) { s.Status.Writes.Blocked, s.Status.Writes.Reason = true, "waiting" }, []string{"no-writes"}},
		"second writer":  {fault(1, state.RestartedWritable), []string{"split-brain", "node-problem:db2"}},
		"breaker":        {func(s *Snapshot) { s.Status.Breaker.Open = true }, []string{"breaker-open"}},
		"not ready":      {func(s *Snapshot) { s.Status.Failover = &state.Readiness{} }, []string{"failover-not-ready"}},
		"data loss":      {func(s *Snapshot) { s.Status.RecentFailovers = []admin.RecentFailover{{NeedsAck: true}} }, []string{"data-loss"}},
		"never seen":     {func(s *Snapshot) { s.Status.Nodes = s.Status.Nodes[:1] }, []string{"no-healthy-replica", "node-problem:db2", "node-problem:db3"}},
		"open pause":     {func(s *Snapshot) { s.Status.Pauses = []model.Pause{{}} }, []string{"paused"}},
		"in maintenance": {func(s *Snapshot) { fault(1, state.ServerDown)(s); s.Raft.Pauses = []model.Pause{{Node: "db2"}} }, nil},
		"unprotected": {func(s *Snapshot) {
			s.Raft.Primary = &state.PrimaryRecord{SemiSync: &state.ManagedSemiSync{Mode: state.SemiSyncStrict}}
		}, []string{"writes-unprotected"}},
		"semi-sync timed out": {func(s *Snapshot) { s.PrimarySemiSync.FellBackToAsync = true }, []string{"writes-unprotected"}},
		"semi-sync not in effect": {func(s *Snapshot) {
			s.Status.SemiSync, s.Status.FailoverSeconds = &admin.SemiSync{State: admin.SemiSyncInactive}, new(10.0)
		}, []string{"writes-unprotected"}},
		"no automatic failover": {func(s *Snapshot) { s.Status.SemiSync = &admin.SemiSync{State: admin.SemiSyncInactive} }, nil},
		"restarting":            {fault(1, state.Restarting), nil},
		"host dies during a restart": {func(s *Snapshot) {
			fault(1, state.SidecarUnreachable)(s)
			s.Status.Nodes[1].Conditions = append(s.Status.Nodes[1].Conditions, state.Condition{ID: state.Restarting})
		}, []string{"node-problem:db2"}},
		"arbiters": {func(s *Snapshot) {
			s.Raft.Members = append([]string{"up", "down"}, nodeNames...)
			s.Status.Arbiters = []admin.ArbiterStatus{{Name: "up", Health: state.HealthHealthy}, {Name: "down"}}
		}, []string{"node-problem:down"}},
	} {
		s := healthySnapshot()
		c.change(&s)
		var got []string
		for _, p := range Problems(s) {
			if !p.Undecided {
				got = append(got, p.topic())
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestRebuiltReplicaThatDoesNotCatchUp(t *testing.T) {
	s := healthySnapshot()
	is := state.State{}.With(state.Condition{ID: state.Lagging}, state.Condition{ID: state.CatchingUp})
	s.Status.Nodes[1] = admin.NodeStatus{Name: "db2", Health: state.HealthCatchingUp, Reason: state.Lagging, Conditions: is.Conditions}
	got := Problems(s)
	if len(got) != 1 || got[0].Undecided || got[0].After != afterTransient || !strings.Contains(got[0].Text, "behind") {
		t.Errorf("got %+v", got)
	}
}

func TestInvariant13TextsQuoteNoServer(t *testing.T) {
	const quoted = "Duplicate entry 'hunter2'"
	s := healthySnapshot()
	breakNode(&s.Status.Nodes[1], state.Condition{ID: state.DuplicateKey, Quoted: quoted, CustomHint: quoted})
	s.Status.Nodes[1].Detail = quoted
	s.Status.Breaker = model.Breaker{Open: true, Reason: quoted}
	s.Status.Writes = &state.Writes{Reason: quoted, Hint: quoted}
	s.Status.Failover = &state.Readiness{Reason: quoted, Fix: quoted}
	for _, outcome := range model.Results() {
		for _, trigger := range []string{state.TriggerAuto, state.TriggerDrill} {
			s.Raft.History = append(s.Raft.History, model.Record{Node: "db2", Trigger: trigger, Outcome: outcome, Error: quoted, DonorFault: quoted})
		}
	}

	var texts []string
	for _, p := range Problems(s) {
		if !p.Undecided {
			texts = append(texts, p.Text)
		}
	}
	for _, e := range eventsOf(s.Raft) {
		texts = append(texts, e.text)
	}
	if all := strings.Join(texts, "\n"); len(texts) != 10 || strings.Contains(all, "hunter2") {
		t.Errorf("%d texts:\n%s", len(texts), all)
	}
}
