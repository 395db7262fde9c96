package accounts

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/sys/statedir"
)

// reconnectGracePeriod is how long replicas have to come back with a new password by themselves.
const reconnectGracePeriod = 10 * time.Second

// sessionCleanup is how far the sessions are ended that may have logged in with an earlier password: a
// node that was removed must not go on replicating over one.
type sessionCleanup struct {
	loaded      bool
	done        bool
	startedAt   time.Time // when the account was first seen with the wanted password
	oldSessions []uint64  // the sessions that were there then
}

// cleanupMarkerPath has the digest of the password for which that was done last; an empty one while it is
// under way, as the password before may be wanted again.
func (k *Reconciler) cleanupMarkerPath() string {
	return filepath.Join(k.opts.StateDir, "sessions-ended.json")
}

// passwordDigest gives nothing away: the password is as random as a key.
func passwordDigest(password secret.Secret) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte("resilver sessions "+password.Reveal())))
}

// load takes the password of the very first run for one that had none before it. A file that
// cannot be read counts as that of another: a replica whose session is ended just logs in anew.
func (e *sessionCleanup) load(path string, want secret.Secret) error {
	if e.loaded || want.IsZero() {
		return nil
	}
	var last string
	if there, err := statedir.Load(path, &last); err == nil && !there {
		last = passwordDigest(want)
		if err := statedir.Store(path, last); err != nil {
			return err
		}
	}
	e.loaded, e.done = true, last == passwordDigest(want)
	return nil
}

func (k *Reconciler) reconcileSessions(ctx context.Context, accountRight bool) error {
	e := &k.progress.sessions
	if e.done {
		return nil
	}
	if !accountRight { // which is pending itself, and may let more of them in
		e.startedAt = time.Time{}
		return nil
	}
	if err := k.killOldSessions(ctx, e); err != nil {
		return fmt.Errorf("sessions that %s opened before its password changed have not been killed yet: %w", k.opts.User, err)
	}
	e.done = true
	return nil
}

func (k *Reconciler) killOldSessions(ctx context.Context, e *sessionCleanup) error {
	now, err := k.opts.Server.SessionsOf(ctx, k.opts.User)
	if err != nil {
		return err
	}
	if e.startedAt.IsZero() {
		if err := statedir.Store(k.cleanupMarkerPath(), ""); err != nil {
			return err
		}
		e.startedAt, e.oldSessions = time.Now(), slices.Clone(now)
	}
	e.oldSessions = slices.DeleteFunc(e.oldSessions, func(id uint64) bool { return !slices.Contains(now, id) })
	if len(e.oldSessions) > 0 {
		if time.Since(e.startedAt) < reconnectGracePeriod {
			return pendingError("waiting for replicas to reconnect with the new password")
		}
		if err := k.checkMayChange(ctx); err != nil {
			return err
		}
		if err := k.opts.Server.KillSessions(ctx, e.oldSessions); err != nil {
			return err
		}
		k.opts.Logger.Info("killed replication sessions that were opened before the password changed", "account", k.opts.User, "sessions", len(e.oldSessions))
	}
	return statedir.Store(k.cleanupMarkerPath(), passwordDigest(k.progress.want.Replication))
}
