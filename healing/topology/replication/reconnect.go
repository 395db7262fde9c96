package replication

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"resilver/healing/node/threads"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

const (
	// reconnectInterval is how often a disconnected replica checks whether the primary is back.
	reconnectInterval = 500 * time.Millisecond
	// reconnectTimeout bounds one attempt, including its checks.
	reconnectTimeout = 5 * time.Second

	// The delay between attempts doubles from minBackoff to maxBackoff.
	minBackoff = 2 * time.Second
	maxBackoff = time.Minute
)

// Reconnector restarts an I/O thread that is waiting for its next retry although the primary is back.
// By default that wait is 60 s, and a semi-sync primary commits nothing meanwhile.
type Reconnector struct {
	Remediator *Remediator
	// LastObservation returns the last probe of this node's server.
	LastObservation func() state.Observation
	// Primary returns the primary record. It returns nil if this node is the primary, or if the
	// sidecar must not touch replication, for example during a pause.
	Primary func() *state.PrimaryRecord
	// Reconnect restarts the I/O thread, unless a failover has begun.
	Reconnect func(ctx context.Context) error
	Logger    *slog.Logger

	primaryStartedAt time.Time // start time of the primary's mysqld at the last attempt
	lastAttempt      time.Time
	backoff          time.Duration
}

// Run restarts an I/O thread that is waiting to reconnect as soon as the primary is reachable again, until ctx ends.
func (r *Reconnector) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(reconnectInterval):
		}

		if err := r.step(ctx, time.Now()); err != nil {
			r.Logger.Debug("not restarting the I/O thread", "reason", err)
		}
	}
}

// step restarts the I/O thread if it is waiting to reconnect, the primary is reachable again, and the backoff since the
// last attempt has expired.
func (r *Reconnector) step(ctx context.Context, now time.Time) error {
	obs := r.LastObservation()
	src := obs.Source()
	connected := src != nil && src.Receiver.Running == state.ThreadRunning
	if connected && now.Sub(r.lastAttempt) > maxBackoff {
		r.backoff = 0
	}
	if !canReconnectEarly(obs) {
		return nil
	}

	record := r.Primary()
	if record == nil || record.ChangeInProgress() {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, reconnectTimeout)
	defer cancel()

	peer, err := r.Remediator.Peers.State(ctx, record.Node)
	if err != nil {
		return err
	}
	primary := peer.Observation
	if !primary.Reachable || primary.ServerUUID != record.ServerUUID || !isSource(src, primary) {
		return nil
	}

	if !state.SameStart(r.primaryStartedAt, primary.StartedAt) {
		r.primaryStartedAt = primary.StartedAt
		r.backoff = 0
	}
	if now.Sub(r.lastAttempt) < max(r.backoff, minBackoff) {
		return nil
	}
	r.lastAttempt = now
	r.backoff = min(max(2*r.backoff, minBackoff), maxBackoff)

	if err := r.Remediator.checkSourceLogin(ctx); err != nil {
		return err
	}
	return r.reconnectIfSafe(ctx, record, primary)
}

// reconnectIfSafe restarts the I/O thread after checking the replica and the primary record again,
// because a failover may have changed either.
func (r *Reconnector) reconnectIfSafe(ctx context.Context, record *state.PrimaryRecord, primary state.Observation) error {
	obs := r.Remediator.Server.Observe(ctx)
	if !canReconnectEarly(obs) || !isSource(obs.Source(), primary) {
		return nil
	}
	if err := r.checkPrimaryHasAll(obs, primary); err != nil {
		return err
	}
	if current := r.Primary(); current == nil || current.Epoch != record.Epoch {
		return nil
	}

	err := r.Reconnect(ctx)
	r.Logger.Info("restarted the I/O thread because the primary is reachable again", "primary", record.Node, "error", err)
	return err
}

// canReconnectEarly reports whether the I/O thread is waiting to reconnect, and can safely be restarted to cut that
// wait short. It cannot if the source has refused the login, because early retries may lock the account. It also cannot
// on MariaDB while the SQL thread is stopped (MustKeepReceiving), because a restart would discard the relay logs.
func canReconnectEarly(obs state.Observation) bool {
	src := obs.Source()
	if src == nil || !obs.Reachable || obs.Writable() || !src.AutoPosition {
		return false
	}

	return src.Receiver.Running == state.ThreadConnecting && !state.AccountRefused(obs) && !threads.MustKeepReceiving(&obs)
}

// isSource reports whether src is the primary. It compares addresses if the replica has not connected
// since it started, and so does not know its source's UUID.
func isSource(src *state.SourceStatus, primary state.Observation) bool {
	return src.UUID == primary.ServerUUID || (src.UUID == "" && src.Address() == primary.Address)
}

// checkPrimaryHasAll returns an error if the replica has received transactions that the primary lost
// in a crash. The replica may hold their only copy. Transactions written on the replica are ignored.
func (r *Reconnector) checkPrimaryHasAll(obs, primary state.Observation) error {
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
func writtenOn(obs state.Observation, element string) bool {
	if obs.Flavor == "mariadb" {
		list, _ := gtidset.ParseMariaDB(element)
		return len(list) == 1 && list[0].ServerID == obs.ServerID
	}
	return strings.HasPrefix(element, obs.ServerUUID+":")
}
