package replication

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// This file asks a primary that may have restarted whether the receiver can connect to it.

const (
	// primaryStateTimeout is short, because the primary's host may be down.
	primaryStateTimeout = 2 * time.Second
	loginTimeout        = 5 * time.Second
)

// primaryIsBack reports whether the primary answers, and accepts the replica's account. It runs outside a pass, so that a
// failover does not wait for it.
func (r *Reconciler) primaryIsBack(ctx context.Context, record *state.PrimaryRecord) bool {
	if _, err := r.observePrimary(ctx, record); err != nil {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	err := r.checkSourceLogin(ctx)
	if err != nil {
		r.noteOutcome(earlyReconnect, err)
	}
	return err == nil
}

func (r *Reconciler) observePrimary(ctx context.Context, record *state.PrimaryRecord) (state.Observation, error) {
	ctx, cancel := context.WithTimeout(ctx, primaryStateTimeout)
	defer cancel()

	peer, err := r.opts.PeerState(ctx, record.Node)
	if err == nil && (!peer.Observation.Reachable || peer.Observation.ServerUUID != record.ServerUUID) {
		err = errors.New("the primary is unreachable")
	}
	return peer.Observation, err
}

// checkPrimaryHasAll returns an error if the replica has received transactions that the primary lost in a crash. The
// replica may hold their only copy. Transactions written on the replica are ignored.
func (r *Reconciler) checkPrimaryHasAll(ctx context.Context, record *state.PrimaryRecord, obs *state.Observation) error {
	primary, err := r.observePrimary(ctx, record)
	if err != nil {
		return err
	}
	received, err := gtidset.Union(obs.Executed, obs.Source().Retrieved)
	if err != nil {
		return err
	}
	missing, err := gtidset.Subtract(received, primary.Logged())
	if err != nil {
		return err
	}

	for element := range gtidset.Elements(missing) {
		if !writtenOn(obs, element) {
			return fmt.Errorf("the primary lacks %s, which this replica has received", element)
		}
	}
	return nil
}

// writtenOn reports whether one element of a GTID set originated on the observed server.
func writtenOn(obs *state.Observation, element string) bool {
	if isMariaDB(obs) {
		list, _ := gtidset.ParseMariaDB(element)
		return len(list) == 1 && list[0].ServerID == obs.ServerID
	}
	return strings.HasPrefix(element, obs.ServerUUID+":")
}
