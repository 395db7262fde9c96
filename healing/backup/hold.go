package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"time"
)

// expiryWait is how long a hold waits for the outcome of a concurrent Expire.
const expiryWait = 30 * time.Second

// Hold keeps the backup from expiring until an operator deletes the file hold-*.json in its directory. A second call
// with the same reason adds nothing. If it returns nil, the backup exists and stays. Only scheduled backups expire, so
// it does nothing for others.
func (b *Backup) Hold(ctx context.Context, reason string) error {
	if !b.Scheduled {
		return nil
	}

	sum := sha256.Sum256([]byte(reason))
	return b.createHold(ctx, fmt.Sprintf("%s%x.json", holdPrefix, sum[:6]), marker{Reason: reason})
}

// createHold stores a hold under name in the backup's directory, unless it exists. If it returns nil, the backup stays.
func (b *Backup) createHold(ctx context.Context, name string, hold marker) error {
	name = b.dir + "/" + name
	err := b.repo.createJSON(ctx, name, hold)
	if err == nil || errors.Is(err, fs.ErrExist) {
		if err = b.confirmHold(ctx); errors.Is(err, ErrNotFound) {
			_ = b.repo.store.Delete(ctx, name) // it holds nothing
		}
	}
	if err != nil {
		return fmt.Errorf("hold backup %s: %w", b.ID, err)
	}
	return nil
}

// HoldWhileRestoring keeps the backup from expiring until release is called. The hold lapses an hour after this process
// has died. It fails if the backup is scheduled and its store is not writable.
func (b *Backup) HoldWhileRestoring(ctx context.Context) (release func(), err error) {
	if !b.Scheduled {
		return func() {}, nil
	}

	if release, err = b.repo.holdUntilReleased(ctx, b.dir); err != nil {
		return nil, fmt.Errorf("hold backup %s: %w", b.ID, err)
	}
	if err := b.confirmHold(ctx); err != nil {
		release()
		return nil, fmt.Errorf("hold backup %s: %w", b.ID, err)
	}
	return release, nil
}

// holdUntilReleased keeps a live hold in dir until release is called.
func (r *Repository) holdUntilReleased(ctx context.Context, dir string) (release func(), err error) {
	hold, err := r.keepMarker(ctx, dir, holdPrefix, marker{Reason: "a restore is reading this directory"}, holdLifetime)
	if err != nil {
		return nil, err
	}
	return sync.OnceFunc(func() {
		hold.stopRenewing()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		hold.remove(ctx)
	}), nil
}

// confirmHold returns nil if a hold that has just been created came in time.
//
// A hold is created and then looks for Expire's marker; Expire creates its marker and then looks for holds. At least
// one of the two therefore sees the other. Expire removes its marker only after the manifest, so the manifest is checked
// last.
func (b *Backup) confirmHold(ctx context.Context) error {
	deadline := time.Now().Add(expiryWait)
	for {
		expiring, err := b.repo.hasLiveMarker(ctx, b.dir, expirePrefix, time.Now())
		if err != nil {
			return err
		}
		if _, err := b.repo.load(ctx, b.dir); err != nil || !expiring {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("it has expired, and a node is deleting it: choose another backup, or try again in %s", expireLifetime)
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// hasLiveMarker reports whether dir has a live marker with this prefix.
func (r *Repository) hasLiveMarker(ctx context.Context, dir, prefix string, now time.Time) (bool, error) {
	objects, err := r.listPrefix(ctx, dir, prefix)
	if err != nil {
		return false, err
	}
	markers, err := r.readMarkers(ctx, dir, objects, prefix)
	for _, m := range markers {
		if m.liveAt(now) {
			return true, nil
		}
	}
	return false, err
}

// Holds says what keeps a backup from expiring.
type Holds struct {
	// Held means that a restore or an operator holds it.
	Held bool
	// Periodic has the longest hold for each period, the one that ends last first.
	Periodic []PeriodicHold
}

// Holds reads the backup's live holds.
func (b *Backup) Holds(ctx context.Context, now time.Time) (holds Holds, _ error) {
	if !b.Scheduled {
		return holds, nil
	}
	objects, err := b.repo.listDir(ctx, b.dir)
	if err != nil {
		return holds, err
	}
	markers, err := b.repo.readMarkers(ctx, b.dir, objects, holdPrefix)

	longest := map[string]PeriodicHold{}
	for name, m := range markers {
		switch period := b.periodOf(name, m); {
		case !m.liveAt(now):
		case period == "":
			holds.Held = true
		case m.Expires.After(longest[period].Until.Time):
			longest[period] = PeriodicHold{period, m.Expires}
		}
	}
	holds.Periodic = slices.SortedFunc(maps.Values(longest), func(a, b PeriodicHold) int {
		return cmp.Or(b.Until.Compare(a.Until.Time), cmp.Compare(a.Period, b.Period))
	})
	return holds, err
}
