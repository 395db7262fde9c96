package rebuild

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// fakeCluster is a cluster of three: db1 is the primary, db2 this node, db3 the donor.
type fakeCluster struct {
	model.Cluster
	model.Leases
	isolated, donorDown atomic.Bool // this node is cut off; db3 has died
	peersUnreachable    atomic.Bool // the way between db1 and this node is cut, and no other
	failedOver          atomic.Bool // db3 is the primary now, and db1 is dead
	oldPrimaryBack      atomic.Bool // and db1 is back, and accepts writes
	record              atomic.Pointer[state.PrimaryRecord]
	phase               model.LeasePhase // of the lease in force
	donorClass          state.Class      // of db3
	refusal             atomic.Pointer[model.Refusal]
	primaryTransactions int // transactions on the primary; 9 by default
	grants              int
	released            []model.Record
	cancelLease         context.CancelCauseFunc
}

func (n *fakeCluster) View() state.View {
	node := func(name string, alive, writable bool, class state.Class) state.NodeView {
		return state.NodeView{Alive: alive, HasReport: true, Report: state.Report{Node: name, Writable: writable, Class: class}}
	}
	return state.View{Self: "db2", Primary: n.record.Load(), Nodes: map[string]state.NodeView{
		"db1": node("db1", !n.isolated.Load() && (!n.failedOver.Load() || n.oldPrimaryBack.Load()), true, state.ClassHealthy), "db2": node("db2", true, false, state.ClassDivergent), "db3": node("db3", !n.isolated.Load() && !n.donorDown.Load(), n.failedOver.Load(), n.donorClass),
	}}
}

func (n *fakeCluster) State() model.ConsensusState {
	return model.ConsensusState{Quorum: !n.isolated.Load(), Lease: &model.LeaseInfo{ID: "r1", Phase: n.phase}}
}

// fakePeers is asked by this node.
type fakePeers struct {
	model.Peers
	*fakeCluster
}

func (p fakePeers) State(_ context.Context, node string) (model.PeerState, error) {
	if p.isolated.Load() || p.peersUnreachable.Load() || node == "db1" && p.failedOver.Load() && !p.oldPrimaryBack.Load() {
		return model.PeerState{}, errors.New("i/o timeout")
	}
	return model.PeerState{Report: state.Report{Node: node}, Observation: state.Observation{Reachable: true, Executed: modeltest.Position(cmp.Or(p.primaryTransactions, 9)), Purged: modeltest.Position(5)}}, nil
}

func (n *fakeCluster) Acquire(context.Context, model.LeaseRequest) (model.Lease, error) {
	if n.isolated.Load() {
		return nil, model.ErrNoQuorum
	}
	if no := n.refusal.Load(); no != nil {
		return nil, no
	}
	n.grants++
	ctx, cancel := context.WithCancelCause(context.Background())
	n.cancelLease = cancel
	return fakeLease{n, ctx}, nil
}

type fakeLease struct {
	*fakeCluster
	ctx context.Context
}

func (h fakeLease) Token() uint64                       { return uint64(h.grants) }
func (h fakeLease) ClusterID() string                   { return "c" }
func (h fakeLease) Context() context.Context            { return h.ctx }
func (h fakeLease) EndRepair(context.Context) error     { return nil }
func (h fakeLease) EnterCritical(context.Context) error { return nil }
func (h fakeLease) Release(ctx context.Context, rec model.Record) error {
	if h.isolated.Load() { // it is tried until the context ends
		<-ctx.Done()
		return model.ErrNoQuorum
	}
	if slices.ContainsFunc(h.released, func(r model.Record) bool { return r.Token == rec.Token }) {
		return nil // idempotent, as the real one
	}
	h.released = append(h.released, rec)
	h.cancelLease(model.ErrLeaseLost)
	return nil
}

// newRebuildWithLease is a rebuild of db2 from db3 whose copy is finished, and that holds the lease.
func newRebuildWithLease(t *testing.T, n *fakeCluster) *Rebuild {
	t.Helper()
	r := &Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}, Policy: testPolicy},
		Cluster: n, Leases: n}}
	r.opts.Peers, r.opts.MinFree, r.staging.Root = fakePeers{fakeCluster: n}, func(int64) int64 { return 0 }, t.TempDir()
	r.journal.Record, r.journal.Primary = model.Record{ID: "r1", Donor: "db3", Node: "db2"}, "db1"
	r.BindContext(t.Context())
	must(t, r.acquire(t.Context()))
	return r
}

func testPolicy() policy.Policy { return policy.Policy{MaxReportAge: time.Minute} }

func primaryRecord(node string) *state.PrimaryRecord { return &state.PrimaryRecord{Node: node} }

// TestPrimaryChangeCancelsButAnUnreachablePrimaryDoesNot checks the context of a clone or repair that depends on the
// current primary.
func TestPrimaryChangeCancelsButAnUnreachablePrimaryDoesNot(t *testing.T) {
	for name, c := range map[string]struct {
		happens func(*fakeCluster)
		ends    bool
	}{
		"nothing":                       {func(*fakeCluster) {}, false},
		"another primary":               {func(n *fakeCluster) { n.failedOver.Store(true) }, true},
		"the network is cut":            {func(n *fakeCluster) { n.isolated.Store(true) }, false},
		"the way to the primary is cut": {func(n *fakeCluster) { n.peersUnreachable.Store(true) }, false},
		"another primary by the record": {func(n *fakeCluster) { n.record.Store(primaryRecord("db3")) }, true},
		"another one writes, and is not on it": {func(n *fakeCluster) {
			n.failedOver.Store(true)
			n.oldPrimaryBack.Store(true)
			n.record.Store(primaryRecord("db1"))
		}, false},
		"the one on record dies": {func(n *fakeCluster) { n.failedOver.Store(true); n.record.Store(primaryRecord("db1")) }, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &fakeCluster{}
			ctx, end := newRebuildWithLease(t, n).cancelOnPrimaryChange(t.Context())
			defer end()
			time.Sleep(time.Minute)
			c.happens(n)
			time.Sleep(5 * clusterPollInterval)
			if why := context.Cause(ctx); errors.Is(why, errCancelled) != c.ends {
				t.Errorf("%s: %v", name, why)
			}
		})
	}
}

// TestRoleChangesThatCancel: only its own promotion cancels a node's clone. An operation that changes the live server
// before the critical phase ends with any new primary.
func TestRoleChangesThatCancel(t *testing.T) {
	for name, c := range map[string]struct {
		operation func(*Rebuild)
		promoted  string
		cancelled bool
	}{
		"clone":                {func(*Rebuild) {}, "db3", false},
		"clone, own promotion": {func(*Rebuild) {}, "db2", true},
		"wipe-first":           {func(r *Rebuild) { r.journal.WipeFirst = true }, "db3", true},
		"row repair":           {func(r *Rebuild) { r.repairFirst = true }, "db3", true},
		"rollback":             {func(r *Rebuild) { r.journal.Record.Trigger = state.TriggerRollback }, "db3", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &fakeCluster{}
			r := newRebuildWithLease(t, n)
			r.opts.Node = "db2"
			c.operation(r)
			ctx, stop := r.cancelOnFatalRoleChange(t.Context())
			defer stop()

			n.record.Store(primaryRecord(c.promoted))
			time.Sleep(5 * clusterPollInterval)
			if cause := context.Cause(ctx); errors.Is(cause, errClusterChanged) != c.cancelled {
				t.Errorf("%s: %v", name, cause)
			}
		})
	}
}

// TestFindPrimaryUsesTheRecordedPrimary checks that the record decides if two nodes are writable, and that no other
// node is chosen while the recorded primary is down.
func TestFindPrimaryUsesTheRecordedPrimary(t *testing.T) {
	n := &fakeCluster{}
	r := newRebuildWithLease(t, n)
	n.failedOver.Store(true)
	n.oldPrimaryBack.Store(true)
	if state, err := r.findPrimary(t.Context()); err == nil {
		t.Errorf("of two primaries and no record it takes %s", state.Report.Node)
	}
	n.record.Store(primaryRecord("db3"))
	if state, err := r.findPrimary(t.Context()); err != nil || state.Report.Node != "db3" {
		t.Errorf("it finds %q, %v", state.Report.Node, err)
	}
	n.record.Store(primaryRecord("db1"))
	n.oldPrimaryBack.Store(false)
	if state, err := r.findPrimary(t.Context()); err == nil {
		t.Errorf("in place of the one on record it takes %s", state.Report.Node)
	}
}
