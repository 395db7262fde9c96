package rebuild

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/state"
)

func primaryRecord(node string) *state.PrimaryRecord { return &state.PrimaryRecord{Node: node} }

// TestPrimaryChangeCancelsButAnUnreachablePrimaryDoesNot checks the context of a clone or repair that depends on the
// current primary.
func TestPrimaryChangeCancelsButAnUnreachablePrimaryDoesNot(t *testing.T) {
	for name, c := range map[string]struct {
		change    func(*fakeCluster)
		cancelled bool
	}{
		"no change":                   {func(*fakeCluster) {}, false},
		"another primary":             {func(cluster *fakeCluster) { cluster.failedOver.Store(true) }, true},
		"this node is isolated":       {func(cluster *fakeCluster) { cluster.isolated.Store(true) }, false},
		"the primary is unreachable":  {func(cluster *fakeCluster) { cluster.peersUnreachable.Store(true) }, false},
		"another primary is recorded": {func(cluster *fakeCluster) { cluster.record.Store(primaryRecord("db3")) }, true},
		"a node other than the recorded primary is writable": {func(cluster *fakeCluster) {
			cluster.failedOver.Store(true)
			cluster.oldPrimaryBack.Store(true)
			cluster.record.Store(primaryRecord("db1"))
		}, false},
		"the recorded primary dies": {func(cluster *fakeCluster) { cluster.failedOver.Store(true); cluster.record.Store(primaryRecord("db1")) }, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := &fakeCluster{}
			ctx, end := newRebuildWithLease(t, cluster).cancelOnPrimaryChange(t.Context())
			defer end()
			time.Sleep(time.Minute)
			synctest.Wait() // a poll is due now, and must not see half of the change
			c.change(cluster)
			time.Sleep(5 * clusterPollInterval)
			if cause := context.Cause(ctx); errors.Is(cause, errCancelled) != c.cancelled {
				t.Errorf("%s: %v", name, cause)
			}
		})
	}
}

// TestRoleChangesThatCancel checks that only its own promotion cancels a node's clone. An operation that changes the live server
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
			cluster := &fakeCluster{}
			r := newRebuildWithLease(t, cluster)
			r.opts.Node = "db2"
			c.operation(r)
			ctx, stop := r.cancelOnFatalRoleChange(t.Context())
			defer stop()

			cluster.record.Store(primaryRecord(c.promoted))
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
	cluster := &fakeCluster{}
	r := newRebuildWithLease(t, cluster)
	cluster.failedOver.Store(true)
	cluster.oldPrimaryBack.Store(true)
	if state, err := r.findPrimary(t.Context()); err == nil {
		t.Errorf("with two writable nodes and no record it chooses %s", state.Report.Node)
	}
	cluster.record.Store(primaryRecord("db3"))
	if state, err := r.findPrimary(t.Context()); err != nil || state.Report.Node != "db3" {
		t.Errorf("it finds %q, %v", state.Report.Node, err)
	}
	cluster.record.Store(primaryRecord("db1"))
	cluster.oldPrimaryBack.Store(false)
	if state, err := r.findPrimary(t.Context()); err == nil {
		t.Errorf("instead of the recorded primary it chooses %s", state.Report.Node)
	}
}
