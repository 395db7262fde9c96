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
	// maxLocalBackoff is the longest delay between attempts to fix the account on the primary itself.
	maxLocalBackoff = 30 * time.Second
	// peerCheckInterval is how often the primary asks whether the account differs on other nodes.
	peerCheckInterval = 15 * time.Second
	// maxPeersBackoff is the longest delay between rewrites of the account for the same nodes. The account differs for
	// a long time on a lagging replica, and forever on a node with a different secret.
	maxPeersBackoff = time.Hour
)

// accountState is what the reconciler knows about the replication account.
type accountState struct {
	// On the local server:
	observed     mysql.ReplicationAccount
	hasPassword  bool      // the observed account has the desired password
	verifiedAt   time.Time // when it was last seen to have changed to that password
	localBackoff backoff

	// On the other nodes, if this one is the primary:
	peersCheckedAt time.Time
	differingNodes []string
	peersBackoff   backoff
}

// checkLocalAccount reports whether the replication account on the local server has the desired password and the
// privilege to replicate.
func (r *Reconciler) checkLocalAccount(ctx context.Context) (bool, error) {
	account := &r.progress.account
	current, err := r.opts.Server.ReplicationAccount(ctx, r.opts.User)
	if err != nil {
		return false, err
	}

	// Checking the password may require a login, so it is repeated only if the account has changed.
	if current != account.observed {
		hasPassword, err := r.opts.Server.HasPassword(ctx, current, r.progress.want.Replication)
		if err != nil {
			return false, err
		}
		account.observed = current
		account.hasPassword = hasPassword
		if hasPassword {
			account.verifiedAt = time.Now()
		}
		r.progress.source = sourcePasswordState{} // the source may now accept a different password
	}
	return account.hasPassword && current.Replicates, nil
}

// describeProblem returns what is wrong with an account that has failed checkLocalAccount.
func (a *accountState) describeProblem() string {
	switch {
	case !a.observed.Exists:
		return "is missing"
	case !a.hasPassword:
		return "has a different password"
	}
	return "lacks REPLICATION SLAVE"
}

// reconcileAccount makes a primary rewrite the replication account if its password or privilege is wrong on any node.
// On a replica it changes nothing, and reports a wrong account as an error. The parameter isCorrect says whether the
// local server's account is correct before the call. The boolean result says whether it is correct afterwards.
func (r *Reconciler) reconcileAccount(ctx context.Context, isCorrect bool) (bool, error) {
	account := &r.progress.account

	var err error = pendingError("waiting for the primary to update it")
	if !isCorrect && r.opts.IsPrimary() {
		isCorrect, err = r.restoreOnPrimary(ctx)
	}
	if !isCorrect {
		return false, fmt.Errorf("the account %s %s: %w", r.opts.User, account.describeProblem(), err)
	}
	account.localBackoff = backoff{}

	if !r.opts.IsPrimary() {
		return true, nil
	}
	return true, r.rewriteForReplicas(ctx)
}

// restoreOnPrimary rewrites the replication account, which is wrong on this primary, and checks it again. After a
// failure it backs off, and returns the same error meanwhile.
func (r *Reconciler) restoreOnPrimary(ctx context.Context) (isCorrect bool, err error) {
	account := &r.progress.account
	if !account.localBackoff.hasElapsed() {
		return false, account.localBackoff.lastErr
	}
	if err := r.checkMayChangeAsPrimary(ctx); err != nil {
		return false, err
	}

	problem := account.describeProblem()
	if err := r.rewriteAndVerifyAccount(ctx); err != nil {
		account.localBackoff.recordAttempt(busyInterval, maxLocalBackoff, err)
		return false, err
	}

	// sessions.done means that the last password change is complete, including the killing of old sessions. So the
	// account was wrong because someone altered it, not because the cluster secret has changed.
	if r.progress.sessions.done {
		r.opts.Logger.Warn("reverted a change to the replication account, which resilver manages; set RESILVER_MYSQL_REPLICATION_USER to use your own account",
			"account", r.opts.User, "found", problem)
	} else {
		r.opts.Logger.Info("updated the replication account's password to match the current cluster secret",
			"account", r.opts.User)
	}
	return true, nil
}

// rewriteAndVerifyAccount writes the replication account on the primary, and returns nil only if it is then correct.
func (r *Reconciler) rewriteAndVerifyAccount(ctx context.Context) error {
	err := r.writeAccount(ctx)
	if errors.Is(err, errNoSemiSyncReplica) {
		// This very account may be what locks the replicas out. So write it without the binary log for now.
		// rewriteForReplicas writes it to the binary log once they are connected.
		err = r.opts.Server.WriteReplicationAccountLocally(ctx, r.opts.User, r.progress.want.Replication)
	}
	if err != nil {
		return err
	}

	isCorrect, err := r.checkLocalAccount(ctx)
	if err != nil {
		return err
	}
	if !isCorrect {
		return errors.New("the account was updated but still rejects its password")
	}
	return nil
}

// rewriteForReplicas rewrites the replication account on this primary if the account is wrong on other nodes. Those
// nodes then get the correct account through replication. It backs off while the account stays wrong on the same nodes.
func (r *Reconciler) rewriteForReplicas(ctx context.Context) error {
	account := &r.progress.account
	if time.Since(account.peersCheckedAt) < peerCheckInterval {
		return account.peersBackoff.lastErr
	}
	account.peersCheckedAt = time.Now()

	differing := r.opts.NodesWithWrongAccount(ctx)
	isNew := func(node string) bool { return !slices.Contains(account.differingNodes, node) }
	if len(differing) == 0 || slices.ContainsFunc(differing, isNew) {
		account.peersBackoff = backoff{}
	}
	account.differingNodes = differing
	if len(differing) == 0 || !account.peersBackoff.hasElapsed() {
		return account.peersBackoff.lastErr
	}

	err := r.checkMayChangeAsPrimary(ctx)
	if err == nil {
		err = r.writeAccount(ctx)
	}
	if err != nil {
		account.peersBackoff.lastErr = fmt.Errorf("the account %s differs on %v: %w", r.opts.User, differing, err)
		return account.peersBackoff.lastErr
	}

	account.peersBackoff.recordAttempt(2*peerCheckInterval, maxPeersBackoff, nil)
	r.opts.Logger.Info("rewrote the replication account because it differs on other nodes",
		"account", r.opts.User, "nodes", differing)
	return nil
}

// checkMayChangeAsPrimary returns an error unless this server may write account changes as the primary now. A quorum
// must have this node's cluster secret, no rebuild may be in progress, and the server must still be the primary.
func (r *Reconciler) checkMayChangeAsPrimary(ctx context.Context) error {
	if err := r.checkMayChange(ctx); err != nil {
		return err
	}
	if !r.opts.IsPrimary() { // asking the quorum takes time, in which the role may have changed
		return pendingError("the server is no longer the primary")
	}
	return nil
}

// errNoSemiSyncReplica prevents a deadlock. While a statement on accounts waits for semi-sync, MariaDB blocks all
// logins, including those of the replica that would acknowledge it and of the sidecar that would turn semi-sync off.
const errNoSemiSyncReplica = pendingError("waiting for a semi-sync replica to connect")

// writeAccount sets the replication account's password and privilege with statements that go to the binary log, so that
// the replicas apply them too. If semi-sync would block those statements until a replica connects, it writes nothing
// and returns errNoSemiSyncReplica.
func (r *Reconciler) writeAccount(ctx context.Context) error {
	obs := r.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return pendingError("mysqld is unreachable: " + obs.Err)
	}
	semiSync := obs.SemiSync
	commitWouldBlock := semiSync.On && !semiSync.FellBackToAsync && semiSync.Clients < max(1, semiSync.RequiredAcks)
	if commitWouldBlock {
		return errNoSemiSyncReplica
	}

	r.progress.account.peersCheckedAt = time.Now() // give the replicas time to apply the change before checking them
	return r.opts.Server.WriteReplicationAccount(ctx, r.opts.User, r.progress.want.Replication)
}
