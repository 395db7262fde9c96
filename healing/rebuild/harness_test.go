package rebuild

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// fakeCluster simulates gossip and the lease service of three nodes: db1 is the primary, db2 is this node, and db3 is
// the donor.
type fakeCluster struct {
	model.Cluster
	model.Leases

	isolated         atomic.Bool // this node reaches no other node
	donorDown        atomic.Bool
	peersUnreachable atomic.Bool // direct requests to other nodes fail, but gossip and the quorum work
	failedOver       atomic.Bool // db3 is the primary now, and db1 is down
	oldPrimaryBack   atomic.Bool // after the failover, db1 is up again and writable

	record              atomic.Pointer[state.PrimaryRecord]
	donorClass          state.Class
	primaryTransactions int // how many the primary has executed; 9 if zero

	phase       model.LeasePhase              // of the current lease
	refusal     atomic.Pointer[model.Refusal] // if set, Acquire returns it
	grants      int
	released    []model.Record
	cancelLease context.CancelCauseFunc
}

func (c *fakeCluster) View() state.View {
	node := func(name string, alive, writable bool, class state.Class) state.NodeView {
		report := state.Report{Node: name, Writable: writable, Class: class}
		return state.NodeView{Alive: alive, HasReport: true, Report: report}
	}

	connected := !c.isolated.Load()
	return state.View{Self: "db2", Primary: c.record.Load(), Nodes: map[string]state.NodeView{
		"db1": node("db1", connected && !c.isOldPrimaryDown(), true, state.ClassHealthy),
		"db2": node("db2", true, false, state.ClassDivergent),
		"db3": node("db3", connected && !c.donorDown.Load(), c.failedOver.Load(), c.donorClass),
	}}
}

func (c *fakeCluster) isOldPrimaryDown() bool { return c.failedOver.Load() && !c.oldPrimaryBack.Load() }

func (c *fakeCluster) State() model.ConsensusState {
	return model.ConsensusState{Quorum: !c.isolated.Load(), Lease: &model.LeaseInfo{ID: "r1", Phase: c.phase}}
}

func (c *fakeCluster) Acquire(context.Context, model.LeaseRequest) (model.Lease, error) {
	if c.isolated.Load() {
		return nil, model.ErrNoQuorum
	}
	if refusal := c.refusal.Load(); refusal != nil {
		return nil, refusal
	}

	c.grants++
	ctx, cancel := context.WithCancelCause(context.Background())
	c.cancelLease = cancel
	return fakeLease{c, ctx}, nil
}

// fakePeers answers this node's direct requests to the other nodes of a fakeCluster.
type fakePeers struct {
	model.Peers
	*fakeCluster
}

func (p fakePeers) State(_ context.Context, node string) (model.PeerState, error) {
	if p.isolated.Load() || p.peersUnreachable.Load() || node == "db1" && p.isOldPrimaryDown() {
		return model.PeerState{}, errors.New("i/o timeout")
	}

	return model.PeerState{
		Report: state.Report{Node: node},
		Observation: state.Observation{
			Reachable: true,
			Executed:  modeltest.Position(cmp.Or(p.primaryTransactions, 9)),
			Purged:    modeltest.Position(5),
		},
	}, nil
}

// fakeLease is a lease that a fakeCluster has granted.
type fakeLease struct {
	*fakeCluster
	ctx context.Context
}

func (l fakeLease) Token() uint64                       { return uint64(l.grants) }
func (l fakeLease) ClusterID() string                   { return "c" }
func (l fakeLease) Context() context.Context            { return l.ctx }
func (l fakeLease) EndRepair(context.Context) error     { return nil }
func (l fakeLease) EnterCritical(context.Context) error { return nil }

// Release is idempotent, and blocks without a quorum until ctx is done, as the real one does.
func (l fakeLease) Release(ctx context.Context, rec model.Record) error {
	if l.isolated.Load() {
		<-ctx.Done()
		return model.ErrNoQuorum
	}
	if slices.ContainsFunc(l.released, func(r model.Record) bool { return r.Token == rec.Token }) {
		return nil
	}

	l.released = append(l.released, rec)
	l.cancelLease(model.ErrLeaseLost)
	return nil
}

// newRebuildWithLease returns a rebuild of db2 from db3 that holds the lease, as it does once its clone is finished.
func newRebuildWithLease(t *testing.T, cluster *fakeCluster) *Rebuild {
	t.Helper()
	r := &Rebuild{opts: &Options{
		Options: preflight.Options{
			Instance: mysqld.Instance{StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)},
			Policy:   testPolicy,
			Peers:    fakePeers{fakeCluster: cluster},
			MinFree:  func(int64) int64 { return 0 },
		},
		Cluster: cluster,
		Leases:  cluster,
	}}
	r.staging.Root = t.TempDir()
	r.journal.Record = model.Record{ID: "r1", Donor: "db3", Node: "db2"}
	r.journal.Primary = "db1"

	r.BindContext(t.Context())
	must(t, r.requestLease(t.Context()))
	return r
}

func testPolicy() policy.Policy { return policy.Policy{MaxReportAge: time.Minute} }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
