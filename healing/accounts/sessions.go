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

// grace is how long replicas have to come back with a new password by themselves.
const grace = 10 * time.Second

// sessionCleanup is how far the sessions are ended that may have logged in with an earlier password: a
// node that was removed must not go on replicating over one.
type sessionCleanup struct {
	loaded bool
	done   bool
	since  time.Time // when the account was first seen with the wanted password
	old    []uint64  // the sessions that were there then
}

// endedPath has the digest of the password for which that was done last; an empty one while it is
// under way, as the password before may be wanted again.
func (k *Reconciler) endedPath() string { return filepath.Join(k.o.StateDir, "sessions-ended.json") }

// digest gives nothing away: the password is as random as a key.
func digest(password secret.Secret) string {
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
		last = digest(want)
		if err := statedir.Store(path, last); err != nil {
			return err
		}
	}
	e.loaded, e.done = true, last == digest(want)
	return nil
}

func (k *Reconciler) endSessions(ctx context.Context, accountRight bool) error {
	e := &k.work.ending
	if e.done {
		return nil
	}
	if !accountRight { // which is pending itself, and may let more of them in
		e.since = time.Time{}
		return nil
	}
	if err := k.endOld(ctx, e); err != nil {
		return fmt.Errorf("sessions that %s opened before its password changed have not been killed yet: %w", k.o.User, err)
	}
	e.done = true
	return nil
}

func (k *Reconciler) endOld(ctx context.Context, e *sessionCleanup) error {
	now, err := k.o.Server.SessionsOf(ctx, k.o.User)
	if err != nil {
		return err
	}
	if e.since.IsZero() {
		if err := statedir.Store(k.endedPath(), ""); err != nil {
			return err
		}
		e.since, e.old = time.Now(), slices.Clone(now)
	}
	e.old = slices.DeleteFunc(e.old, func(id uint64) bool { return !slices.Contains(now, id) })
	if len(e.old) > 0 {
		if time.Since(e.since) < grace {
			return pendingError("waiting for replicas to reconnect with the new password")
		}
		if err := k.mayChange(ctx); err != nil {
			return err
		}
		if err := k.o.Server.KillSessions(ctx, e.old); err != nil {
			return err
		}
		k.o.Logger.Info("killed replication sessions that were opened before the password changed", "account", k.o.User, "sessions", len(e.old))
	}
	return statedir.Store(k.endedPath(), digest(k.work.want.Replication))
}
