package replication

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// fakeNode is a server that records the changes made to it, with its sidecar and its primary.
type fakeNode struct {
	Server // any other statement panics

	sidecar *Reconciler
	dir     string
	record  *state.PrimaryRecord
	primary model.PeerState

	obs            state.Observation
	found          mysql.SourceConfig // returned by NextSource
	onLookup       func()             // called by NextSource
	executedAtStop string             // if set, the position that the applier reaches before Repoint has stopped it
	hiddenErrant   string             // errant GTIDs that a comparison with the primary's position does not reveal

	loginErr, sourceConfigErr, nextSourceErr, changeSourceErr, admitErr error

	actions  string             // the changes so far, in order
	source   mysql.SourceConfig // from the last ReplicateFrom or Repoint
	admitted bool
}

// newFakeNode returns db3, which is read-only and has no source, after a failover from db1 to db2. db2 has old:1-9.
func newFakeNode(t *testing.T) *fakeNode {
	t.Helper()
	n := &fakeNode{
		dir: t.TempDir(),
		record: &state.PrimaryRecord{Node: "db2", ServerUUID: "p", RoleChange: &state.RoleChange{
			Stage: state.StageDone, StartEpoch: 7, From: "db1", FromServer: modeltest.UUID("old"), To: "db2", Failover: &state.Failover{},
		}},
		primary: model.PeerState{Observation: state.Observation{
			Reachable: true, ServerUUID: "p", Purged: modeltest.GTIDs("old:1-2"), Executed: modeltest.GTIDs("old:1-9"),
		}},
		obs: state.Observation{
			Reachable: true, Flavor: "mysql", ReadOnly: true, ServerUUID: modeltest.UUID("self"), Executed: modeltest.GTIDs("old:1-5"),
		},
		onLookup: func() {},
		found:    mysql.SourceConfig{Host: "db2"},
	}
	n.restartSidecar()
	return n
}

// newLeftBehind returns such a node that still replicates from db1.
func newLeftBehind(t *testing.T) *fakeNode {
	t.Helper()
	n := newFakeNode(t)
	n.setSource("db1", modeltest.UUID("old"), Both)
	return n
}

func (n *fakeNode) restartSidecar() {
	logger := slog.New(slog.DiscardHandler)
	n.sidecar = New(Options{
		Node: "db3", Server: n, Rejoiner: n, Logger: logger,
		Files:           &statedir.Dir{Path: n.dir, Logger: logger},
		Primary:         func() *state.PrimaryRecord { return n.record },
		ReadBarrier:     func(context.Context) error { return nil },
		View:            func() state.View { return state.View{} },
		PeerState:       func(context.Context, string) (model.PeerState, error) { return n.primary, nil },
		LastObservation: func() state.Observation { return n.Observe(context.Background()) },
		TriggerProbe:    func() {},
		Standing:        func(*state.Observation) Standing { return Standing{} },
	})
}

func (n *fakeNode) setSource(host, uuid string, running Set) {
	n.obs.Sources = []state.SourceStatus{{Host: host, UUID: uuid, AutoPosition: true}}
	_ = n.setThreads(running)
}

func (n *fakeNode) setThreads(running Set) error {
	status := map[bool]state.Thread{true: state.ThreadRunning, false: state.ThreadStopped}
	n.obs.Sources[0].Receiver.Running, n.obs.Sources[0].Applier.Running = status[running.Receiver], status[running.Applier]
	return nil
}

func (n *fakeNode) running() Set { return runningThreads(&n.obs) }

func (n *fakeNode) Observe(context.Context) state.Observation {
	obs := n.obs
	obs.Sources = slices.Clone(obs.Sources)
	return obs
}

func (n *fakeNode) SourceConfig(context.Context) (mysql.SourceConfig, error) {
	return mysql.SourceConfig{}, n.sourceConfigErr
}

func (n *fakeNode) TryLogin(context.Context, mysql.SourceConfig) error { return n.loginErr }
func (n *fakeNode) IsStoppingThreads(context.Context) (bool, error)    { return false, nil }
func (n *fakeNode) StopReceiver(context.Context) error {
	return n.setThreads(n.running().without(receiver))
}
func (n *fakeNode) Reconnect(context.Context) error { return n.setThreads(n.running().union(receiver)) }
func (n *fakeNode) StartApplier(context.Context) error {
	return n.setThreads(n.running().union(applier))
}
func (n *fakeNode) SetSourcePassword(ctx context.Context, _ mysql.SourceConfig) error {
	return n.Reconnect(ctx)
}
func (n *fakeNode) StartReplica(context.Context) error   { n.actions += "start"; return nil }
func (n *fakeNode) RestartReplica(context.Context) error { n.actions += "restart"; return nil }

func (n *fakeNode) SetSemiSyncReplica(_ context.Context, on bool) error {
	n.obs.SemiSync.ReplicaEnabled = on
	return nil
}

func (n *fakeNode) RefetchRelayLogs(ctx context.Context, _ string, covered func(context.Context) error) error {
	if err := covered(ctx); err != nil {
		return err
	}
	n.actions += "refetch"
	return nil
}

func (n *fakeNode) ReplicateFrom(_ context.Context, source mysql.SourceConfig) error {
	return n.changeSource("follow", source, Both)
}

func (n *fakeNode) Repoint(ctx context.Context, source mysql.SourceConfig, opts mysql.RepointOptions) error {
	if opts.CheckApplied != nil {
		n.obs.Executed = cmp.Or(n.executedAtStop, n.obs.Executed)
		if err := opts.CheckApplied(ctx); err != nil {
			return err
		}
		n.actions += "discard, "
	}
	action := "repoint" + map[bool]string{true: " with errant GTIDs"}[opts.HasErrant]
	return n.changeSource(action, source, Set{Receiver: true, Applier: !opts.LeaveApplierStopped})
}

// changeSource has removed the old source if it fails.
func (n *fakeNode) changeSource(action string, source mysql.SourceConfig, running Set) error {
	n.actions += action
	n.source, n.obs.Sources = source, nil
	if n.changeSourceErr == nil {
		n.setSource(source.Host, n.primary.Observation.ServerUUID, running)
	}
	return n.changeSourceErr
}

func (n *fakeNode) InjectEmptyTransactions(_ context.Context, set string) error {
	if set != "" {
		n.actions += fmt.Sprintf("cover %s, ", set)
	}
	return nil
}

func (n *fakeNode) SourceFor(context.Context, state.Observation, *model.PeerState, state.View, *mysql.SourceConfig) (mysql.SourceConfig, error) {
	n.onLookup()
	return n.found, n.nextSourceErr
}

func (n *fakeNode) WithPassword(source mysql.SourceConfig) mysql.SourceConfig { return source }

func (n *fakeNode) AddHiddenErrant(errant string, _ state.Observation) (string, error) {
	return errant + n.hiddenErrant, nil
}

func (n *fakeNode) RestoreClientAccess(context.Context) error {
	n.admitted = n.admitErr == nil
	return n.admitErr
}
