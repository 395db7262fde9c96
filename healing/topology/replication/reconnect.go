package replication

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

const (
	// reconnectInterval is how often a disconnected replica asks whether the primary is back.
	reconnectInterval = 500 * time.Millisecond
	// The pause between two attempts doubles from minBackoff to maxBackoff.
	minBackoff       = 2 * time.Second
	maxBackoff       = time.Minute
	reconnectTimeout = 5 * time.Second
)

// Reconnector restarts a receiver that waits for its next retry although the primary is back. By
// default that wait is 60 s, and a semi-sync primary commits nothing meanwhile.
type Reconnector struct {
	Remediator *Remediator
	// LastObservation returns the last probe of this node's server.
	LastObservation func() state.Observation
	// Primary returns the primary's record; nil if that is this node, or if the sidecar must leave
	// replication alone, as during a pause.
	Primary func() *state.PrimaryRecord
	// Exclusively runs do while no step of a failover runs here; Reconnect is called inside it.
	Exclusively func(ctx context.Context, do func(context.Context) error) error
	Reconnect   func(ctx context.Context) error
	Logger      *slog.Logger

	primaryStartedAt time.Time // of the primary's mysqld, at the last attempt
	lastAttempt      time.Time
	backoff          time.Duration
}

// Run reconnects whenever that is due, until ctx ends.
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

func (r *Reconnector) step(ctx context.Context, now time.Time) error {
	obs := r.LastObservation()
	if src := obs.Source(); src != nil && src.Receiver.Running == state.ThreadRunning && now.Sub(r.lastAttempt) > maxBackoff {
		r.backoff = 0
	}
	if !waitsToRetry(obs) {
		return nil
	}
	record := r.Primary()
	if record == nil || record.ChangeInProgress() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reconnectTimeout)
	defer cancel()
	answer, err := r.Remediator.Peers.State(ctx, record.Node)
	primary := answer.Observation
	if err != nil || !primary.Reachable || primary.ServerUUID != record.Server || !isSource(obs.Source(), primary) {
		return err
	}
	if !state.SameStart(r.primaryStartedAt, primary.StartedAt) {
		r.primaryStartedAt, r.backoff = primary.StartedAt, 0
	}
	if now.Sub(r.lastAttempt) < max(r.backoff, minBackoff) {
		return nil
	}
	r.lastAttempt, r.backoff = now, min(max(2*r.backoff, minBackoff), maxBackoff)
	if err := r.Remediator.checkSourceLogin(ctx); err != nil {
		return err
	}
	return r.Exclusively(ctx, func(ctx context.Context) error {
		obs := r.Remediator.Server.Observe(ctx)
		if !waitsToRetry(obs) || !isSource(obs.Source(), primary) {
			return nil
		}
		if err := r.checkPrimaryHasAll(ctx, obs, primary); err != nil {
			return err
		}
		if now := r.Primary(); now == nil || now.Epoch != record.Epoch {
			return nil
		}
		err := r.Reconnect(ctx)
		r.Logger.Info("restarted the I/O thread because the primary is reachable again", "primary", record.Node, "error", err)
		return err
	})
}

// waitsToRetry says that the receiver has lost its source and will try again, and that restarting it
// keeps the relay logs: MariaDB discards them if the applier is stopped, too. A refused login is not
// repeated early, because that may lock the account.
func waitsToRetry(obs state.Observation) bool {
	src := obs.Source()
	if src == nil || !obs.Reachable || obs.Writable() || !src.AutoPosition {
		return false
	}
	keepsRelayLogs := obs.Flavor != "mariadb" || src.Applier.Running == state.ThreadRunning
	return src.Receiver.Running == state.ThreadConnecting && !state.AccountRefused(obs) && keepsRelayLogs
}

// isSource goes by the address if the replica has not been connected since its start.
func isSource(src *state.SourceStatus, primary state.Observation) bool {
	return src.UUID == primary.ServerUUID || src.UUID == "" && src.Address() == primary.Address
}

// checkPrimaryHasAll returns an error if the replica has received transactions that the primary has lost
// in a crash. The replica may hold their only copy. Transactions written on the replica do not count.
func (r *Reconnector) checkPrimaryHasAll(ctx context.Context, obs, primary state.Observation) error {
	held, err := r.Remediator.Server.GTIDUnion(ctx, obs.Executed, obs.Source().Retrieved)
	if err != nil {
		return err
	}
	missing, err := r.Remediator.Server.GTIDSubtract(ctx, held, primary.Logged())
	if err != nil {
		return err
	}
	for part := range gtidset.Elements(missing) {
		if !writtenOn(obs, part) {
			return fmt.Errorf("the primary lacks %s, which this replica has received", part)
		}
	}
	return nil
}

// writtenOn says that one element of a GTID set originates from this server.
func writtenOn(obs state.Observation, gtids string) bool {
	if obs.Flavor == "mariadb" {
		list, _ := gtidset.ParseMariaDB(gtids)
		return len(list) == 1 && list[0].ServerID == obs.ServerID
	}
	return strings.HasPrefix(gtids, obs.ServerUUID+":")
}
