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
	// longestOwnPause is between tries to write an account that differs at the primary itself.
	longestOwnPause = 30 * time.Second
	// askPace is how often the primary asks for the others. It writes for the same ones ever more
	// rarely: one that lags differs for long, and one with another secret for ever.
	askPace            = 15 * time.Second
	longestOthersPause = time.Hour
)

// account is what is known of the replication account.
type account struct {
	seen        mysql.ReplicationAccount
	hasPassword bool // as seen
	own         backoff

	asked     time.Time
	differing []string
	others    backoff
}

// look says whether the account in this server is as it is wanted.
func (k *Reconciler) look(ctx context.Context) (bool, error) {
	a := &k.work.account
	now, err := k.o.Server.ReplicationAccount(ctx, k.o.User)
	if err != nil {
		return false, err
	}
	if now != a.seen { // the question may take a login
		has, err := k.o.Server.HasPassword(ctx, now, k.work.want.Replication)
		if err != nil {
			return false, err
		}
		a.seen, a.hasPassword = now, has
		k.work.source = sourcePasswordState{} // the source may answer otherwise now
	}
	return a.hasPassword && now.Replicates, nil
}

// fault is what is wrong with an account that is not right.
func (a *account) fault() string {
	switch {
	case !a.seen.Exists:
		return "is missing"
	case !a.hasPassword:
		return "has a different password"
	}
	return "lacks REPLICATION SLAVE"
}

// keepAccount has the primary write the account where any node needs that, and says whether it
// is right here afterwards.
func (k *Reconciler) keepAccount(ctx context.Context, right bool) (bool, error) {
	var err error = pendingError("waiting for the primary to update it")
	if !right && k.o.Primary() {
		right, err = k.restoreOnPrimary(ctx)
	}
	if !right {
		return false, fmt.Errorf("the account %s %s: %w", k.o.User, k.work.account.fault(), err)
	}
	k.work.account.own = backoff{}
	if !k.o.Primary() {
		return true, nil
	}
	return true, k.restoreOnReplicas(ctx)
}

func (k *Reconciler) restoreOnPrimary(ctx context.Context) (right bool, err error) {
	a := &k.work.account
	if !a.own.over() {
		return false, a.own.why
	}
	if err := k.mayWrite(ctx); err != nil {
		return false, err
	}
	fault := a.fault()
	if err = k.write(ctx); errors.Is(err, errNoAcknowledger) {
		// The replicas may be locked out by this very account. restoreOnReplicas logs it once they are connected.
		err = k.o.Server.WriteReplicationAccountLocally(ctx, k.o.User, k.work.want.Replication)
	}
	if err == nil {
		right, err = k.look(ctx)
	}
	switch {
	case !right:
		if err == nil {
			err = errors.New("the account was updated but still rejects its password")
		}
		a.own.grow(busyPace, longestOwnPause, err)
	case k.work.ending.done:
		k.o.Logger.Warn("reverted a change to the replication account, which resilver manages; set RESILVER_MYSQL_REPLICATION_USER to use your own account", "account", k.o.User, "found", fault)
	default:
		k.o.Logger.Info("updated the replication account's password to match the current cluster secret", "account", k.o.User)
	}
	return right, err
}

func (k *Reconciler) restoreOnReplicas(ctx context.Context) error {
	a := &k.work.account
	if time.Since(a.asked) < askPace {
		return a.others.why
	}
	a.asked = time.Now()
	differing := k.o.Differing(ctx)
	if len(differing) == 0 || slices.ContainsFunc(differing, func(node string) bool { return !slices.Contains(a.differing, node) }) {
		a.others = backoff{}
	}
	if a.differing = differing; len(differing) == 0 || !a.others.over() {
		return a.others.why
	}
	err := k.mayWrite(ctx)
	if err == nil {
		err = k.write(ctx)
	}
	if err != nil {
		a.others.why = fmt.Errorf("the account %s differs on %v: %w", k.o.User, differing, err)
		return a.others.why
	}
	a.others.grow(2*askPace, longestOthersPause, nil)
	k.o.Logger.Info("rewrote the replication account because it differs on other nodes", "account", k.o.User, "nodes", differing)
	return nil
}

func (k *Reconciler) mayWrite(ctx context.Context) error {
	err := k.mayChange(ctx)
	if err == nil && !k.o.Primary() { // that took a while
		err = pendingError("the server is no longer the primary")
	}
	return err
}

// errNoAcknowledger prevents a deadlock. While a statement on accounts waits for semi-sync, MariaDB lets nobody log
// in: neither the replica that would acknowledge it, nor the sidecar that would turn semi-sync off.
const errNoAcknowledger = pendingError("waiting for a semi-sync replica to connect")

// write writes the account through the binary log.
func (k *Reconciler) write(ctx context.Context) error {
	obs := k.o.Server.Observe(ctx)
	if !obs.Reachable {
		return pendingError("mysqld is unreachable: " + obs.Err)
	}
	if semiSync := obs.SemiSync; semiSync.On && !semiSync.FellBackToAsync && semiSync.Clients < max(1, semiSync.RequiredAcks) {
		return errNoAcknowledger
	}

	k.work.account.asked = time.Now() // the others need a moment for it
	return k.o.Server.WriteReplicationAccount(ctx, k.o.User, k.work.want.Replication)
}
