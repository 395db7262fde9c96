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
	// coverTimeout bounds how long one attempt can delay a switchover. The next one continues a large set.
	coverTimeout = 3 * time.Second
	// coverRetry is the pause after an attempt that failed or was not possible.
	coverRetry = 5 * time.Second
)

// coverOnPrimary injects empty transactions for the other nodes' dataless GTIDs. These replicate, so
// no node will ever request the originals.
func (t *Tracker) coverOnPrimary(ctx context.Context, obs state.Observation, view state.View) error {
	// Under load some commits always wait for a moment. They are stuck if none is acknowledged.
	stuck := obs.SemiSync.Waiting > 0 && obs.SemiSync.Acknowledged == t.acknowledged
	t.acknowledged = obs.SemiSync.Acknowledged
	if stuck || !t.isWritablePrimary(obs) {
		return nil
	}

	var errs []error
	for _, node := range t.nodesToCover(obs, view, view.Names()...) {
		errs = append(errs, t.cover(ctx, node, func(_ context.Context, now, _ state.Observation) (bool, error) {
			return t.isWritablePrimary(now), nil
		}))
	}
	return errors.Join(errs...)
}

func (t *Tracker) isWritablePrimary(obs state.Observation) bool {
	record := t.opts.View().Primary
	return record != nil && record.Node == t.opts.Node && record.ServerUUID == obs.ServerUUID && !record.ChangeInProgress() && obs.Writable()
}

// coverOnReplica injects empty transactions for the dataless GTIDs that the primary wrote while it was a replica.
//
// A server without a source, or with errant transactions, is left alone: it covers them as it
// rejoins. An empty transaction behind errant ones would prevent their rollback, and one in the
// binary log after a crash would hide that crash.
func (t *Tracker) coverOnReplica(ctx context.Context, obs state.Observation, view state.View) error {
	if len(obs.Sources) == 0 || view.Primary.ChangeInProgress() || len(t.nodesToCover(obs, view, view.Primary.Node)) == 0 {
		return nil
	}
	return t.cover(ctx, view.Primary.Node, func(ctx context.Context, now, primary state.Observation) (bool, error) {
		if len(now.Sources) == 0 || now.Writable() || !primary.Writable() {
			return false, nil
		}
		held, err := now.ExecutedAndReceived()
		if err != nil {
			return false, err
		}
		_, foreign := splitByWriter(held, primary.ServerUUID) // the primary has written more since it answered
		errant, err := gtidset.Subtract(foreign, primary.Executed)
		if err == nil {
			errant, err = gtidset.Subtract(errant, t.Current().GTIDs)
		}
		return errant == "", err
	})
}

// nodesToCover selects the nodes that, according to gossip, have dataless GTIDs that this server lacks.
func (t *Tracker) nodesToCover(obs state.Observation, view state.View, nodes ...string) (selected []string) {
	if obs.Flavor != "mysql" || time.Now().Before(t.nextCover) {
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

// cover fetches a node's dataless errant GTIDs, and injects empty transactions for them on this server. allowed is
// called right before that, with both servers' current state.
func (t *Tracker) cover(ctx context.Context, node string, allowed func(ctx context.Context, here, there state.Observation) (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, coverTimeout)
	defer cancel()
	covered := false
	defer func() {
		if !covered {
			t.nextCover = time.Now().Add(coverRetry)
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

	return t.opts.Exclusively(ctx, func(ctx context.Context) error {
		here := t.opts.Server.Observe(ctx)
		if !here.Reachable || here.ServerUUID == there.ServerUUID || t.opts.Busy() {
			return nil
		}
		if ok, err := allowed(ctx, here, there); err != nil || !ok {
			return err
		}
		if err := t.opts.Server.InjectEmptyTransactions(ctx, set); err != nil {
			return err
		}
		covered = true
		t.opts.Logger.Info("injected empty transactions for errant GTIDs that change no data", "written_by", node, "gtids", set)
		return nil
	})
}
