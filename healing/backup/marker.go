package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"strings"
	"time"

	"resilver/watchdog/state"
)

// The kinds of markers. A marker's name is its prefix, a unique text and ".json".
const (
	holdPrefix   = "hold-"
	uploadPrefix = "upload-"
	expirePrefix = "expire-"
)

// The lifetimes are long enough for an outage of the store, and for clocks that differ between nodes.
const (
	renewInterval  = 5 * time.Minute
	holdLifetime   = time.Hour
	uploadLifetime = 6 * time.Hour
	expireLifetime = 15 * time.Minute
)

const maxMarkerBytes = 64 << 10

// marker is a small object in a backup's directory, by which a process tells others what it is doing there.
type marker struct {
	ClusterID string      `json:"cluster_id,omitempty"`
	Reason    string      `json:"reason"`
	Expires   state.Stamp `json:"expires,omitzero"` // zero: never
}

func (m marker) liveAt(now time.Time) bool { return m.Expires.IsZero() || m.Expires.After(now) }

// createMarker stores m in dir under a new name, and returns that object's name.
func (r *Repository) createMarker(ctx context.Context, dir, prefix string, m marker, lifetime time.Duration) (string, error) {
	name := dir + "/" + prefix + rand.Text()[:12] + ".json"
	m.Expires = state.StampOf(time.Now().Add(lifetime))
	return name, r.createJSON(ctx, name, m)
}

// readMarkers returns the markers among objects that have one of the prefixes, by their object names. One that cannot
// be read or has just been replaced is returned as the zero marker, which is live and belongs to no cluster.
func (r *Repository) readMarkers(ctx context.Context, dir string, objects contents, prefixes ...string) (map[string]marker, error) {
	markers := map[string]marker{}
	for name := range objects {
		for _, prefix := range prefixes {
			if !strings.HasPrefix(name, prefix) {
				continue
			}
			var m marker
			err := r.readJSON(ctx, dir+"/"+name, maxMarkerBytes, &m)
			if errors.Is(err, errUnparsable) || errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
				m = marker{}
			} else if err != nil {
				return nil, err
			}
			markers[dir+"/"+name] = m
		}
	}
	return markers, nil
}

// renewedMarker is a marker that stays live while this process runs.
type renewedMarker struct {
	repo   *Repository
	names  []string // oldest first
	cancel func()
	done   chan struct{}
}

// keepMarker creates a marker, and renews it until stopRenewing is called, even after ctx has ended.
func (r *Repository) keepMarker(ctx context.Context, dir, prefix string, m marker, lifetime time.Duration) (*renewedMarker, error) {
	name, err := r.createMarker(ctx, dir, prefix, m, lifetime)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	k := &renewedMarker{repo: r, names: []string{name}, cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(k.done)
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(renewInterval):
			}
			// Objects cannot be overwritten. The previous one stays too, so that a concurrent listing sees at least one.
			if name, err := r.createMarker(ctx, dir, prefix, m, lifetime); err == nil {
				k.names = append(k.names, name)
			}
			if len(k.names) > 2 && r.store.Delete(ctx, k.names[0]) == nil {
				k.names = k.names[1:]
			}
		}
	}()
	return k, nil
}

func (k *renewedMarker) stopRenewing() {
	k.cancel()
	<-k.done
}

// remove deletes the marker after stopRenewing. If that fails, the marker lapses.
func (k *renewedMarker) remove(ctx context.Context) {
	for _, name := range k.names {
		_ = k.repo.store.Delete(ctx, name)
	}
}
