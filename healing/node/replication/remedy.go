package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// Remediator carries out the remedies that the watchdog asks for. It implements [model.Remediator].
type Remediator struct {
	*Reconciler
	// LeaveSemiSync is called before a remedy discards the relay log.
	LeaveSemiSync model.LeaveSemiSync
}

// remedyTimeout bounds a remedy, including the checks before it.
const remedyTimeout = time.Minute

// ReplicateFrom makes the server a replica of primary, unless it is one already. It fails if the server is writable, has
// errant transactions, or needs binary logs that primary has purged.
func (r *Reconciler) ReplicateFrom(ctx context.Context, primary string) error {
	ctx, cancel := context.WithTimeout(ctx, remedyTimeout)
	defer cancel()

	h, err := r.Take(Repoint)
	if err == nil {
		defer h.Close(ctx)
		err = h.await(ctx, Need{Source: primary}, 0)
	}
	return retryableIfThreadsBusy(err)
}

// ApplyRemedy starts or restarts replication, or fetches the relay logs again. The parameter assessed is the replica's
// state as diagnosed earlier, and its Escalation selects the remedy. ApplyRemedy first confirms that the server still
// has the same fault, and that it can log in to its source. If the remedy discards the relay logs, it also confirms
// that this loses no transaction. source names the node that the server replicates from.
func (r Remediator) ApplyRemedy(ctx context.Context, assessed state.State, source string) error {
	ctx, cancel := context.WithTimeout(ctx, remedyTimeout)
	defer cancel()

	obs, err := r.confirmFault(ctx, assessed)
	if err != nil {
		return err
	}
	if obs.Source().Receiver.Running != state.ThreadRunning {
		if err := r.checkSourceLogin(ctx); err != nil {
			return err
		}

		// The login may have been slow, so probe again.
		obs, err = r.confirmFault(ctx, assessed)
		if err != nil {
			return err
		}
	}

	src := obs.Source()
	refetch := assessed.Escalation.Remedy == state.RemedyRefetch
	startInsufficient := assessed.Escalation.Attempts.Restart > 0 || assessed.Has(state.Stalled)
	restart := startInsufficient && !src.BothStopped()

	checkSafe := func(ctx context.Context) error { return r.checkRefetchSafe(ctx, source) }
	if refetch || startDiscardsRelayLogs(obs, restart) {
		if err := checkSafe(ctx); err != nil {
			return err
		}
		rejoin, err := r.LeaveSemiSync(ctx)
		if err != nil {
			return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
		}
		defer rejoin()
	}

	err = r.restartWith(ctx, Remedy, func(ctx context.Context) error {
		switch {
		case refetch:
			return r.opts.Server.RefetchRelayLogs(ctx, src.Channel, checkSafe)
		case restart:
			return r.opts.Server.RestartReplica(ctx)
		}
		return r.opts.Server.StartReplica(ctx)
	})
	return retryableIfThreadsBusy(err)
}

// retryableIfThreadsBusy wraps err in [model.ErrCausePersists] if err says that another operation controls the
// replication threads. A wrapped error does not count as a failed attempt. Other errors are returned unchanged.
func retryableIfThreadsBusy(err error) error {
	if errors.Is(err, ErrHeld) {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	return err
}

// confirmFault probes the server again before a replication fault is remedied. The parameter assessed is the earlier
// state for which the remedy was chosen. It returns an error if the fault has changed since, or if an operator has
// intervened.
func (r *Reconciler) confirmFault(ctx context.Context, assessed state.State) (state.Observation, error) {
	obs := r.opts.Server.Observe(ctx)
	src := obs.Source()

	expected := assessed.Fault().ID
	if expected == state.Stalled {
		expected = "" // both threads are running, so a single probe shows no fault
	}
	actual := state.FromObservation(obs).Fault().ID

	switch {
	case src == nil:
		return obs, fmt.Errorf("%w: the replica does not have exactly one source", model.ErrCausePersists)
	case obs.Writable():
		return obs, fmt.Errorf("%w: the server is writable", model.ErrCausePersists)
	case actual != expected:
		return obs, fmt.Errorf("%w: the replica's state changed to %q", model.ErrCausePersists, actual)
	case src.StoppedByOperator(time.Since(assessed.Since.Time)) && !obs.NeverStarted():
		return obs, fmt.Errorf("%w: an operator has stopped replication", model.ErrCausePersists)
	}
	return obs, nil
}

// checkSourceLogin returns an error if the I/O thread could not log in to its source now. If the
// sidecar cannot test the login, it returns nil and lets the I/O thread try.
func (r *Reconciler) checkSourceLogin(ctx context.Context) error {
	source, err := r.opts.Server.SourceConfig(ctx)
	if errors.Is(err, mysql.ErrSourceInFile) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}

	err = r.opts.Server.TryLogin(ctx, r.opts.Rejoiner.WithPassword(source))
	if errors.Is(err, mysql.ErrLoginRefused) || mysql.IsUnreachable(err) {
		return fmt.Errorf("%w: %w", model.ErrCausePersists, err)
	}
	return nil
}

// startDiscardsRelayLogs reports whether starting replication, or restarting it if the parameter restart is true, would
// discard the relay logs. MariaDB discards them if the replica uses GTIDs and a thread is started while both are
// stopped. MustKeepReceiving tests for MariaDB with a stopped SQL thread.
func startDiscardsRelayLogs(obs state.Observation, restart bool) bool {
	src := obs.Source()
	return MustKeepReceiving(&obs) && src.AutoPosition && (restart || src.BothStopped())
}
