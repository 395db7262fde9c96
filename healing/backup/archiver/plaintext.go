package archiver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/backup"
)

// storeEpoch changes whenever another node may have added encrypted data to the store. A listing is expensive, so the
// store is searched for such data once per epoch.
type storeEpoch struct {
	repo         *backup.Repository
	newestBackup string
	primarySince time.Time
	timeline     int
}

// refusePlaintext returns an error if this node would write plain segments although its cluster encrypts.
func (a *Archiver) refusePlaintext(ctx context.Context) error {
	if err := a.repo.CheckPeersAllowPlaintext(a.opts.Node, a.opts.EncryptingPeers()); err != nil {
		return err
	}

	cluster := a.opts.State()
	epoch := storeEpoch{repo: a.repo, newestBackup: cluster.Backups.NewestID()}
	if cluster.Primary != nil {
		epoch.primarySince = cluster.Primary.Since.Time
	}
	if a.timeline != nil { // a store without one may only be unmounted, so its emptiness proves nothing
		if epoch.timeline = a.timeline.Number; epoch == a.plaintextAllowedIn {
			return nil
		}
	}

	err := a.repo.CheckStoreAllowsPlaintext(ctx, a.opts.Node, cluster.ClusterID)
	if _, refused := errors.AsType[*backup.PlaintextError](err); err != nil && !refused {
		a.session.Reconnect() // the store's credentials may have changed
		return fmt.Errorf("%w. Fix: run `resilver doctor` on %s", err, a.opts.Node)
	}
	if err == nil {
		a.plaintextAllowedIn = epoch
	}
	return err
}
