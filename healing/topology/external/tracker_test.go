package external

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// fakeNode is db1, which starts as a primary with a running external source.
type fakeNode struct {
	*Tracker
	obs         state.Observation
	consensus   model.ConsensusState
	view        state.View
	quorumErr   error
	observeOnly bool
	files       *statedir.Dir
}

func newFakeNode(t *testing.T) *fakeNode {
	n := &fakeNode{view: state.View{Nodes: map[string]state.NodeView{}}}
	n.consensus.Primary = &state.PrimaryRecord{Node: "db1"}
	n.obs = state.Observation{
		Reachable: true,
		StartedAt: time.Now(),
		Sources:   []state.SourceStatus{{Host: "old", Port: 3306, UUID: "old", Log: "binlog.000007", LogPosition: "42"}},
	}
	n.setThreads(state.ThreadRunning)

	n.files = &statedir.Dir{Path: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}
	n.Tracker = NewTracker(OpenSource("db1", n.files, n.Primary), Options{
		Server:       n,
		Consensus:    n,
		View:         func() state.View { return n.view },
		ObserveOnly:  func() bool { return n.observeOnly },
		Exclusively:  func(_ context.Context, do func(Hold) error) error { return do(n) },
		TriggerProbe: func() {},
		Logger:       slog.New(slog.DiscardHandler),
	})
	return n
}

func (n *fakeNode) Primary() *state.PrimaryRecord     { return n.consensus.Primary }
func (n *fakeNode) State() model.ConsensusState       { return n.consensus }
func (n *fakeNode) ReadBarrier(context.Context) error { return n.quorumErr }
func (n *fakeNode) Start(context.Context) error {
	n.setThreads(state.ThreadRunning)
	return nil
}
func (n *fakeNode) Stop(context.Context) error         { n.setThreads(state.ThreadStopped); return nil }
func (n *fakeNode) RemoveSource(context.Context) error { n.obs.Sources = nil; return nil }

func (n *fakeNode) Observe(context.Context) state.Observation {
	obs := n.obs
	obs.At = time.Now()
	obs.Sources = slices.Clone(obs.Sources)
	return obs
}

func (n *fakeNode) setThreads(running state.Thread) {
	n.obs.Sources[0].Receiver.Running = running
	n.obs.Sources[0].Applier.Running = running
}

func (n *fakeNode) restartSidecar() {
	n.files = &statedir.Dir{Path: n.files.Path, Logger: n.opts.Logger}
	n.Tracker = NewTracker(OpenSource("db1", n.files, n.Primary), n.opts)
}

// expectCondition lets the tracker handle two observations, and requires this condition. It ignores the tracker's
// errors, because the condition shows them.
func (n *fakeNode) expectCondition(t *testing.T, want state.ID) state.Condition {
	t.Helper()
	for range 2 {
		_ = n.handle(t.Context(), new(n.Observe(t.Context())))
	}
	if n.condition.ID != want {
		t.Fatalf("the condition is %+v, want %q", n.condition, want)
	}
	return n.condition
}

func TestLeftoverChannelIsNotExternal(t *testing.T) {
	for name, change := range map[string]func(*fakeNode){
		"never seen running": func(n *fakeNode) { n.setThreads(state.ThreadStopped) },
		"a former primary":   func(n *fakeNode) { n.consensus.FormerPrimaries = []string{"old"} },
		"on a replica":       func(n *fakeNode) { n.consensus.Primary.Node = "db2" },
		"a cluster node": func(n *fakeNode) {
			n.view.Nodes["db2"] = state.NodeView{HasReport: true, Report: state.Report{Node: "db2", ServerUUID: "old"}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newFakeNode(t)
			change(n)
			n.expectCondition(t, "")
		})
	}
}

func TestChannelThatNeverConnectedIsExternal(t *testing.T) {
	for name, receiver := range map[string]state.ThreadStatus{
		"the source is down":           {Running: state.ThreadConnecting, Errno: 2003, Message: "cannot connect"},
		"the source rejects the GTIDs": {Running: state.ThreadStopped, Errno: 1236, Message: "purged"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newFakeNode(t)
			src := &n.obs.Sources[0]
			src.UUID = ""
			src.Receiver = receiver

			shown := n.expectCondition(t, state.ExternalSourceStopped)
			if shown.Quoted != receiver.Message || !n.FeedsPrimary(src) {
				t.Errorf("the probe takes it for a replica's channel, or status omits the error: %+v", shown)
			}

			n.consensus.Primary.Node = "db2"
			n.expectCondition(t, state.ExternalSourceRemoved)
		})
	}
}

func TestChannelIsForgottenIfItsSourceBelongsToTheCluster(t *testing.T) {
	joins := func(n *fakeNode) {
		n.view.Nodes["db2"] = state.NodeView{HasReport: true, Report: state.Report{Node: "db2", ServerUUID: "old"}}
	}
	for name, change := range map[string]func(*fakeNode){
		"as a node":           joins,
		"as a former primary": func(n *fakeNode) { n.consensus.FormerPrimaries = []string{"old"} },
		"as the new primary":  func(n *fakeNode) { joins(n); n.consensus.Primary.Node = "db2" },
	} {
		t.Run(name, func(t *testing.T) {
			n := newFakeNode(t)
			n.expectCondition(t, state.ExternalSource)
			change(n)

			n.expectCondition(t, "")
			if src := n.obs.Source(); src == nil || n.FeedsPrimary(src) {
				t.Error("the channel was removed, or is hidden from the probe")
			}
		})
	}
}

func TestChannelSurvivesARestartWhileTheSourceIsDown(t *testing.T) {
	n := newFakeNode(t)
	n.expectCondition(t, state.ExternalSource)

	n.obs.StartedAt = n.obs.StartedAt.Add(time.Minute)
	src := &n.obs.Sources[0]
	src.UUID = ""
	src.Receiver.Running = state.ThreadConnecting
	n.restartSidecar()
	if !n.FeedsPrimary(src) {
		t.Error("the channel would be stopped as a leftover")
	}
	n.expectCondition(t, state.ExternalSourceStopped)

	src.Receiver.Running = state.ThreadRunning
	n.expectCondition(t, state.ExternalSource)
}

func TestRestartKeepsTheChannelAsItWas(t *testing.T) {
	n := newFakeNode(t)
	reboot := func(threads state.Thread) {
		n.obs.StartedAt = n.obs.StartedAt.Add(time.Minute)
		n.setThreads(threads)
		n.restartSidecar()
	}
	n.expectCondition(t, state.ExternalSource)
	reboot(state.ThreadStopped)
	n.expectCondition(t, state.ExternalSource)

	n.setThreads(state.ThreadStopped) // by an operator
	n.expectCondition(t, state.ExternalSourceStopped)
	reboot(state.ThreadRunning)
	n.expectCondition(t, state.ExternalSourceStopped)
}

func TestChannelStaysUnlessItsRemovalIsSafe(t *testing.T) {
	for name, change := range map[string]func(*fakeNode){
		"the position cannot be saved": func(n *fakeNode) { n.files.Path = n.file.Path() },
		"the record may be outdated":   func(n *fakeNode) { n.quorumErr = model.ErrNoQuorum },
		"observe mode":                 func(n *fakeNode) { n.observeOnly = true },
		"a pause":                      func(n *fakeNode) { n.consensus.Pauses = []model.Pause{{}} },
	} {
		t.Run(name, func(t *testing.T) {
			n := newFakeNode(t)
			n.expectCondition(t, state.ExternalSource)
			n.consensus.Primary.Node = "db2"
			change(n)

			n.expectCondition(t, state.ExternalSourceLeft)
			if src := n.obs.Source(); src == nil || n.FeedsPrimary(src) {
				t.Error("the channel was removed, or is hidden from the probe")
			}
		})
	}
}

func TestPositionIsShownUntilTheFileIsDeleted(t *testing.T) {
	n := newFakeNode(t)
	n.expectCondition(t, state.ExternalSource)
	n.consensus.Primary.Node = "db2"
	n.expectCondition(t, state.ExternalSourceRemoved)

	n.restartSidecar()
	shown := n.expectCondition(t, state.ExternalSourceRemoved)
	if shown.Source != "old:3306" || shown.Object != "binlog.000007:42" {
		t.Errorf("status says: %s", shown.Message())
	}

	if err := os.Remove(shown.Path); err != nil {
		t.Fatal(err)
	}
	n.expectCondition(t, "")
}

func TestSecondChannelDoesNotEraseTheFirst(t *testing.T) {
	n := newFakeNode(t)
	n.expectCondition(t, state.ExternalSource)
	n.obs.Sources = append(n.obs.Sources, state.SourceStatus{Channel: "other"})
	n.expectCondition(t, state.ExternalSource)
}
