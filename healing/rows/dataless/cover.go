package dataless

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

const (
	// injectTimeout bounds how long one attempt can delay a switchover. The next one continues a large set.
	injectTimeout = 3 * time.Second
	// injectRetry is the pause after an attempt that failed or was not possible.
	injectRetry = 5 * time.Second
)

// injectEmptyOnPrimary commits an empty transaction for each errant GTID of the other nodes that changes no data. The
// empty transactions replicate, so no node will ever request the originals. It does nothing unless this node is the
// writable primary. It also does nothing while commits are stuck waiting for a semi-sync acknowledgement.
func (t *Tracker) injectEmptyOnPrimary(ctx context.Context, obs state.Observation, view state.View, access Access) error {
	// Under load some commits always wait for a moment. They are stuck if none is acknowledged.
	stuck := obs.SemiSync.Waiting > 0 && obs.SemiSync.Acknowledged == t.acknowledged
	t.acknowledged = obs.SemiSync.Acknowledged
	if stuck || !t.isWritablePrimary(obs) {
		return nil
	}

	var errs []error
	for _, node := range t.nodesToInjectFor(obs, view, view.Names()...) {
		errs = append(errs, t.injectEmptyFor(ctx, access, node, func(_ context.Context, here, _ state.Observation) (bool, error) {
			return t.isWritablePrimary(here), nil
		}))
	}
	return errors.Join(errs...)
}

// isWritablePrimary reports whether the observed local server is the recorded primary and is writable, with no role
// change in progress.
func (t *Tracker) isWritablePrimary(obs state.Observation) bool {
	record := t.opts.View().Primary
	return record != nil && record.Node == t.opts.Node && record.ServerUUID == obs.ServerUUID && !record.ChangeInProgress() && obs.Writable()
}

// injectEmptyOnReplica commits empty transactions on this replica for errant GTIDs of the primary that change no data.
// The primary wrote those GTIDs while it was itself a replica.
//
// It does nothing if this server has no source, or has errant transactions. Such a server commits the empty
// transactions later, when it rejoins as a replica. If it committed them now, they would follow its errant transactions
// and prevent their rollback. If the server has crashed, they would also hide that crash from the check that reads the
// binary log.
func (t *Tracker) injectEmptyOnReplica(ctx context.Context, obs state.Observation, view state.View, access Access) error {
	if len(obs.Sources) == 0 || view.Primary.ChangeInProgress() || len(t.nodesToInjectFor(obs, view, view.Primary.Node)) == 0 {
		return nil
	}
	return t.injectEmptyFor(ctx, access, view.Primary.Node, func(ctx context.Context, here, primary state.Observation) (bool, error) {
		if len(here.Sources) == 0 || here.Writable() || !primary.Writable() {
			return false, nil
		}
		executedOrReceived, err := here.ExecutedAndReceived()
		if err != nil {
			return false, err
		}
		_, foreign := splitByWriter(executedOrReceived, primary.ServerUUID) // the primary's own GTIDs may be newer than its answer
		errant, err := gtidset.Subtract(foreign, primary.Executed)
		if err == nil {
			errant, err = gtidset.Subtract(errant, t.Current().GTIDs)
		}
		return errant == "", err
	})
}

// nodesToInjectFor selects the nodes for whose errant GTIDs this server should now commit empty transactions. A node is
// selected if gossip shows that it has errant GTIDs that change no data, and this server lacks them. resilver must also
// be allowed to change both that node and this one. The result is empty on MariaDB, and during the pause after a failed
// attempt.
func (t *Tracker) nodesToInjectFor(obs state.Observation, view state.View, nodes ...string) (selected []string) {
	if obs.Flavor != "mysql" || time.Now().Before(t.nextInject) {
		return nil
	}
	for _, name := range nodes {
		n := view.Nodes[name]
		if name == t.opts.Node || !n.Alive || n.Progress != nil || n.Dataless == "" || state.ContainsGTID(obs.Executed, n.Dataless) {
			continue
		}
		if t.opts.MayChange(t.opts.Node) && t.opts.MayChange(name) {
			selected = append(selected, name)
		}
	}
	return selected
}

// injectEmptyFor asks a node for its errant GTIDs that change no data, and commits empty transactions with those GTIDs
// on this server. Right before the commit, it calls mayCommit with the state of this server (here) and of that node
// (there). It commits nothing if mayCommit returns false. If nothing was committed, the next attempt is postponed by
// injectRetry.
func (t *Tracker) injectEmptyFor(ctx context.Context, access Access, node string, mayCommit func(ctx context.Context, here, there state.Observation) (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, injectTimeout)
	defer cancel()
	injected := false
	defer func() {
		if !injected {
			t.nextInject = time.Now().Add(injectRetry)
		}
	}()

	answer, err := t.peerState(ctx, node)
	if err != nil {
		return fmt.Errorf("ask %s for its errant GTIDs that change no data: %w", node, err)
	}
	set := answer.Dataless.GTIDs
	there := answer.Observation
	if set == "" || !there.Reachable || !state.AllWrittenBy(set, there.ServerUUID) || !state.ContainsGTID(there.Executed, set) {
		return nil
	}

	return access.Exclusively(ctx, func(ctx context.Context) error {
		here := t.opts.Server.Observe(ctx)
		if !here.Reachable || here.ServerUUID == there.ServerUUID || access.Busy() {
			return nil
		}
		if ok, err := mayCommit(ctx, here, there); err != nil || !ok {
			return err
		}
		if err := t.opts.Server.InjectEmptyTransactions(ctx, set); err != nil {
			return err
		}
		injected = true
		t.opts.Logger.Info("injected empty transactions for errant GTIDs that change no data", "written_by", node, "gtids", set)
		return nil
	})
}
