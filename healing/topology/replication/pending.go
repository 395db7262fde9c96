package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/config/quote"
	"resilver/healing/node/threads"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// resumeInterval is the delay between attempts to finish an interrupted source change.
const resumeInterval = 5 * time.Second

// Run finishes source changes that a sidecar restart or a mysqld crash interrupted, until ctx ends.
func (r *Remediator) Run(ctx context.Context) error {
	lastLogged := "" // an error repeats for as long as there is no primary, so log it once
	for {
		err := r.resumePending(ctx)
		if err == nil {
			lastLogged = ""
		} else if ctx.Err() == nil && quote.Changed(&lastLogged, err.Error()) {
			r.Logger.Warn("cannot repoint to the primary yet", "error", err)
		}

		if retry.Wait(ctx, retry.UntilNextTick(resumeInterval)) != nil {
			return nil
		}
	}
}

// resumePending retries a change of the replication source that was saved but not finished, if there is one. It
// abandons the change on a permanent error.
func (r *Remediator) resumePending(ctx context.Context) error {
	if !r.mu.TryLock() {
		return nil // a change is running
	}
	defer r.mu.Unlock()

	record, found := r.Threads.Record(threads.Repoint)
	if !found {
		return nil
	}
	pending := record.SourceChange

	obs := r.Server.Observe(ctx)
	if !obs.Reachable { // the server's state is unknown, so the change stays pending
		return fmt.Errorf("%w: mysqld is unreachable: %s", model.ErrCausePersists, obs.Err)
	}
	if obs.Writable() { // it has been promoted
		r.Threads.Forget(threads.Repoint)
		return nil
	}
	if src := obs.Source(); src != nil && replicatesAgain(pending, src) {
		return r.completePending(ctx, src)
	}
	if pending.Abandoned {
		r.abandonPending(obs)
		return nil
	}

	// Do not trust pending.Primary: it may have been replaced since, even if it is writable again.
	primary := r.Primary()
	if primary == "" {
		return fmt.Errorf("%w: no other node is known to be the primary (previously %s)", model.ErrCausePersists, pending.Primary)
	}

	pending.Primary = primary
	err := r.changeSource(ctx, pending, r.Threads.Take)
	if err != nil && !isRetryable(err) && ctx.Err() == nil {
		r.abandonPending(r.Server.Observe(ctx))
	}
	return err
}

// abandonPending ends the retries of the pending source change. While the server has no source, the record stays,
// because it has the only copy of the replica's settings. The next source change takes them from there.
func (r *Remediator) abandonPending(obs state.Observation) {
	record, _ := r.Threads.Record(threads.Repoint)
	switch change := record.SourceChange; {
	case change.Settings == nil, obs.Source() != nil:
		r.Threads.Forget(threads.Repoint)
	case !change.Abandoned:
		r.Threads.AbandonSourceChange()
	}
}

// isRetryable reports whether a pending source change is kept after err. An error that needs an operator ends the
// change, because retries would interfere with the repair.
func isRetryable(err error) bool {
	if errors.Is(err, mysql.ErrLoginRefused) {
		return false // even beside a temporary error, because retries can lock the account
	}
	return errors.Is(err, model.ErrCausePersists) ||
		errors.Is(err, mysql.ErrStatementTimeout) ||
		mysql.IsInterrupted(err) ||
		mysql.IsUnreachable(err)
}

// keepReplicaSettings adds to change and source what an interrupted source change has removed from the server. It also
// puts the resulting settings into change, in case this attempt is interrupted too. current is the server's source, or
// nil. If the server was no replica before either attempt, change and source are returned as they are.
func (r *Remediator) keepReplicaSettings(
	change threads.SourceChange, source mysql.SourceConfig, current *state.SourceStatus,
) (threads.SourceChange, mysql.SourceConfig) {
	record, _ := r.Threads.Record(threads.Repoint)
	saved := record.SourceChange.Settings

	switch {
	case saved == nil && current == nil:
		return change, source
	case current == nil: // the channel was reset, but not configured again
		restored := *saved
		restored.Host, restored.Port = source.Host, source.Port
		restored.User, restored.Password = source.User, source.Password
		restored.FallbackLogins = source.FallbackLogins
		source = restored
		change.Repoint = record.SourceChange.Repoint
	case saved != nil && current.Address() == saved.Address(): // the filters are set last, and may be missing
		source.Filters = saved.Filters
	}

	change.Settings = &source
	return change, source
}

// replicatesAgain reports whether src shows that replication has been started since an interrupted change of the
// source. For a change that belongs to a switchover or failover, only the I/O thread counts, because MySQL's SQL thread
// keeps running throughout.
func replicatesAgain(change threads.SourceChange, src *state.SourceStatus) bool {
	if change.Repoint != nil {
		return src.Receiver.Running != state.ThreadStopped
	}
	return !src.BothStopped()
}

// completePending finishes an interrupted change of the replication source, on a server that already replicates from
// src. If src is the intended source, it calls admitClients, which lets clients connect again and deletes the saved
// record of the change. Otherwise it only deletes that record, if there is one.
func (r *Remediator) completePending(ctx context.Context, src *state.SourceStatus) error {
	record, pending := r.Threads.Record(threads.Repoint)
	change := record.SourceChange

	tookEffect := change.Host == "" || change.Host == src.Host && change.Port == src.Port
	if pending && tookEffect {
		return r.admitClients(ctx)
	}
	r.Threads.Forget(threads.Repoint)
	return nil
}

// admitClients is the last step of a change of the replication source. It lets clients connect to the server again, and
// then removes the saved record of the change. After a failure the record stays, so that this step is retried. Nothing
// else would let clients back onto a server that already replicates.
func (r *Remediator) admitClients(ctx context.Context) error {
	if err := r.RestoreClientAccess(ctx); err != nil {
		return fmt.Errorf("%w: restore client access: %w", model.ErrCausePersists, err)
	}
	r.Threads.Forget(threads.Repoint)
	return nil
}
