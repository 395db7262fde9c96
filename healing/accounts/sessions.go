package accounts

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/sys/statedir"
)

// reconnectGracePeriod is how long replicas have to reconnect with a new password before their sessions are killed.
const reconnectGracePeriod = 10 * time.Second

// sessionCleanup tracks the killing of replication sessions that may have logged in with an earlier password. A removed
// node must not be able to keep replicating over such a session.
type sessionCleanup struct {
	loaded      bool      // the marker file has been read
	done        bool      // the cleanup is complete for the desired password
	startedAt   time.Time // when the account was first seen with the desired password
	oldSessions []uint64  // the sessions that existed at startedAt, and still do
}

// cleanupMarker returns the file that records that the sessions opened with earlier replication
// passwords are gone. The file holds a digest of the password that was current when the last of those sessions ended.
// While sessions are being killed, the file holds no digest. Otherwise a change back to the previous password would
// match the old digest, and no sessions would be killed.
func (r *Reconciler) cleanupMarker() *statedir.File[string] {
	return statedir.Open[string](r.opts.Files, statedir.SessionsFile)
}

// passwordDigest returns a hash of the password that is safe to store, because the password is as random as a key.
func passwordDigest(password secret.Secret) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte("resilver sessions "+password.Reveal())))
}

// load sets c.done if no replication session with an earlier password is left to kill. It learns that from marker,
// which holds a digest of the password for which the old sessions were last killed. Only the first successful call
// has an effect. A missing file means that this is the first run, so there was no earlier password;
// load then creates the file. An unreadable file leaves c.done false. That is harmless, because a replica whose session
// is killed just logs in again.
func (c *sessionCleanup) load(marker *statedir.File[string], password secret.Secret) error {
	if c.loaded || password.IsZero() {
		return nil
	}

	if !marker.Exists() {
		marker.Set(passwordDigest(password))
	}
	if err := marker.Flush(statedir.NoTimeout); err != nil {
		return err
	}

	c.loaded = true
	c.done = marker.Get() == passwordDigest(password)
	return nil
}

// reconcileSessions kills the replication sessions that logged in before the account's password changed. The parameter
// accountIsCorrect says whether the account on the local server has the new password. Until it has, no session is
// killed.
func (r *Reconciler) reconcileSessions(ctx context.Context, accountIsCorrect bool) error {
	cleanup := &r.progress.sessions
	if cleanup.done {
		return nil
	}
	if !accountIsCorrect {
		// More sessions may still log in with the old password, so start over later. No error is needed here,
		// because reconcileAccount already reports that the account is wrong.
		cleanup.startedAt = time.Time{}
		return nil
	}

	if err := r.killOldSessions(ctx, cleanup); err != nil {
		return fmt.Errorf("sessions that %s opened before its password changed have not been killed yet: %w",
			r.opts.User, err)
	}
	cleanup.done = true
	return nil
}

// killOldSessions ends the replication account's sessions from before a password change, over several calls. The first
// call notes the open sessions. A call after reconnectGracePeriod kills those that are still open. It returns nil once
// all are gone and it has recorded that on disk.
func (r *Reconciler) killOldSessions(ctx context.Context, cleanup *sessionCleanup) error {
	open, err := r.opts.Server.SessionsOf(ctx, r.opts.User)
	if err != nil {
		return err
	}
	if cleanup.startedAt.IsZero() {
		if err := r.cleanupMarker().Commit(statedir.NoTimeout, func(digest *string) { *digest = "" }); err != nil {
			return err
		}
		cleanup.startedAt = time.Now()
		cleanup.oldSessions = slices.Clone(open)
	}

	hasClosed := func(id uint64) bool { return !slices.Contains(open, id) }
	cleanup.oldSessions = slices.DeleteFunc(cleanup.oldSessions, hasClosed)
	if len(cleanup.oldSessions) > 0 {
		if time.Since(cleanup.startedAt) < reconnectGracePeriod {
			return pendingError("waiting for replicas to reconnect with the new password")
		}
		if err := r.checkMayChange(ctx); err != nil {
			return err
		}
		if err := r.opts.Server.KillSessions(ctx, cleanup.oldSessions); err != nil {
			return err
		}
		r.opts.Logger.Info("killed replication sessions that were opened before the password changed",
			"account", r.opts.User, "sessions", len(cleanup.oldSessions))
	}

	return r.cleanupMarker().Commit(statedir.NoTimeout, func(digest *string) { *digest = passwordDigest(r.progress.want.Replication) })
}
