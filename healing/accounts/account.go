package accounts

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/mysql"
)

const (
	// maxLocalBackoff is between tries to write an account that differs at the primary itself.
	maxLocalBackoff = 30 * time.Second
	// peerCheckInterval is how often the primary asks for the others. It writes for the same ones ever more
	// rarely: one that lags differs for long, and one with another secret for ever.
	peerCheckInterval = 15 * time.Second
	maxPeersBackoff   = time.Hour
)

// accountState is what is known of the replication account.
type accountState struct {
	observed     mysql.ReplicationAccount
	hasPassword  bool // as seen
	localBackoff backoff

	peersCheckedAt time.Time
	differingNodes []string
	peersBackoff   backoff
}

// checkLocalAccount says whether the account in this server is as it is wanted.
func (k *Reconciler) checkLocalAccount(ctx context.Context) (bool, error) {
	a := &k.progress.account
	now, err := k.opts.Server.ReplicationAccount(ctx, k.opts.User)
	if err != nil {
		return false, err
	}
	if now != a.observed { // the question may take a login
		has, err := k.opts.Server.HasPassword(ctx, now, k.progress.want.Replication)
		if err != nil {
			return false, err
		}
		a.observed, a.hasPassword = now, has
		k.progress.source = sourcePasswordState{} // the source may answer otherwise now
	}
	return a.hasPassword && now.Replicates, nil
}

// describeProblem is what is wrong with an account that is not right.
func (a *accountState) describeProblem() string {
	switch {
	case !a.observed.Exists:
		return "is missing"
	case !a.hasPassword:
		return "has a different password"
	}
	return "lacks REPLICATION SLAVE"
}

// reconcileAccount has the primary write the account where any node needs that, and says whether it
// is right here afterwards.
func (k *Reconciler) reconcileAccount(ctx context.Context, right bool) (bool, error) {
	var err error = pendingError("waiting for the primary to update it")
	if !right && k.opts.Primary() {
		right, err = k.restoreOnPrimary(ctx)
	}
	if !right {
		return false, fmt.Errorf("the account %s %s: %w", k.opts.User, k.progress.account.describeProblem(), err)
	}
	k.progress.account.localBackoff = backoff{}
	if !k.opts.Primary() {
		return true, nil
	}
	return true, k.restoreOnReplicas(ctx)
}

func (k *Reconciler) restoreOnPrimary(ctx context.Context) (right bool, err error) {
	a := &k.progress.account
	if !a.localBackoff.hasElapsed() {
		return false, a.localBackoff.lastErr
	}
	if err := k.checkMayWrite(ctx); err != nil {
		return false, err
	}
	fault := a.describeProblem()
	if err = k.writeAccount(ctx); errors.Is(err, errNoSemiSyncReplica) {
		// The replicas may be locked out by this very account. restoreOnReplicas logs it once they are connected.
		err = k.opts.Server.WriteReplicationAccountLocally(ctx, k.opts.User, k.progress.want.Replication)
	}
	if err == nil {
		right, err = k.checkLocalAccount(ctx)
	}
	switch {
	case !right:
		if err == nil {
			err = errors.New("the account was updated but still rejects its password")
		}
		a.localBackoff.recordAttempt(busyInterval, maxLocalBackoff, err)
	case k.progress.sessions.done:
		k.opts.Logger.Warn("reverted a change to the replication account, which resilver manages; set RESILVER_MYSQL_REPLICATION_USER to use your own account", "account", k.opts.User, "found", fault)
	default:
		k.opts.Logger.Info("updated the replication account's password to match the current cluster secret", "account", k.opts.User)
	}
	return right, err
}

func (k *Reconciler) restoreOnReplicas(ctx context.Context) error {
	a := &k.progress.account
	if time.Since(a.peersCheckedAt) < peerCheckInterval {
		return a.peersBackoff.lastErr
	}
	a.peersCheckedAt = time.Now()
	differing := k.opts.Differing(ctx)
	if len(differing) == 0 || slices.ContainsFunc(differing, func(node string) bool { return !slices.Contains(a.differingNodes, node) }) {
		a.peersBackoff = backoff{}
	}
	if a.differingNodes = differing; len(differing) == 0 || !a.peersBackoff.hasElapsed() {
		return a.peersBackoff.lastErr
	}
	err := k.checkMayWrite(ctx)
	if err == nil {
		err = k.writeAccount(ctx)
	}
	if err != nil {
		a.peersBackoff.lastErr = fmt.Errorf("the account %s differs on %v: %w", k.opts.User, differing, err)
		return a.peersBackoff.lastErr
	}
	a.peersBackoff.recordAttempt(2*peerCheckInterval, maxPeersBackoff, nil)
	k.opts.Logger.Info("rewrote the replication account because it differs on other nodes", "account", k.opts.User, "nodes", differing)
	return nil
}

func (k *Reconciler) checkMayWrite(ctx context.Context) error {
	err := k.checkMayChange(ctx)
	if err == nil && !k.opts.Primary() { // that took a while
		err = pendingError("the server is no longer the primary")
	}
	return err
}

// errNoSemiSyncReplica prevents a deadlock. While a statement on accounts waits for semi-sync, MariaDB lets nobody log
// in: neither the replica that would acknowledge it, nor the sidecar that would turn semi-sync off.
const errNoSemiSyncReplica = pendingError("waiting for a semi-sync replica to connect")

// writeAccount writes the account through the binary log.
func (k *Reconciler) writeAccount(ctx context.Context) error {
	obs := k.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return pendingError("mysqld is unreachable: " + obs.Err)
	}
	if semiSync := obs.SemiSync; semiSync.On && !semiSync.FellBackToAsync && semiSync.Clients < max(1, semiSync.RequiredAcks) {
		return errNoSemiSyncReplica
	}

	k.progress.account.peersCheckedAt = time.Now() // the others need a moment for it
	return k.opts.Server.WriteReplicationAccount(ctx, k.opts.User, k.progress.want.Replication)
}
