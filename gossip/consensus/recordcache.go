package consensus

import (
	"encoding/json"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// coreRecords are what a node must know also where it hears no leader.
type coreRecords struct {
	// Removed lets one that is about to join know the gossip key, too.
	Removed []removal        `json:"removed,omitempty"`
	Primary *primaryRecord   `json:"primary,omitempty"`
	Config  *clusterSettings `json:"config,omitempty"`
}

// recordCache are the newest of them that this node has had from its copy of the log, or from
// another member. They are kept beside the log, which raft applies at a start only once it hears
// of a leader, and not at all on a full disk.
type recordCache struct {
	removed  *removalList
	primary  latestRecord[primaryRecord, *primaryRecord]
	config   latestRecord[clusterSettings, *clusterSettings]
	migrated atomic.Bool
	// changed has room for one. It is told of what is new, and when this node begins to lead.
	changed chan struct{}
}

func newRecordCache(r *removalList) *recordCache {
	return &recordCache{removed: r, changed: make(chan struct{}, 1)}
}

func (m *recordCache) cachedRecords() coreRecords {
	return coreRecords{m.removed.all(), m.primary.Load(), m.config.Load()}
}

func (m *recordCache) mergeRecords(r coreRecords) {
	m.removed.merge(r.Removed)
	primary, config := m.primary.storeIfNewer(r.Primary), m.config.storeIfNewer(r.Config)
	if primary || config {
		m.signalChange()
	}
}

func (m *recordCache) signalChange() {
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

// Where the records are kept beside the log.
var (
	primaryKey  = []byte("resilver-primary")
	configKey   = []byte("resilver-config")
	migratedKey = []byte("resilver-changed-over")
)

// saveRecords writes down what is not yet.
func (m *recordCache) saveRecords(s raft.StableStore) {
	saveIfNewer(s, primaryKey, m.primary.Load())
	saveIfNewer(s, configKey, m.config.Load())
	if m.migrated.Load() && loadStored[bool](s, migratedKey) == nil {
		_ = s.Set(migratedKey, []byte("true")) // as in keep
	}
}

// loadRecords learns what was written down.
func (m *recordCache) loadRecords(s raft.StableStore) {
	m.mergeRecords(coreRecords{Primary: loadStored[primaryRecord](s, primaryKey), Config: loadStored[clusterSettings](s, configKey)})
	m.migrated.CompareAndSwap(false, loadStored[bool](s, migratedKey) != nil)
}

// versionedRecord is one that the group replaces as a whole: the later one counts.
type versionedRecord[E any] interface {
	*E
	epochOrZero() uint64 // 0 of nil
}

// latestRecord is the newest record that this node has seen. It outlives raft, and can be read
// under any lock.
type latestRecord[E any, P versionedRecord[E]] struct{ atomic.Pointer[E] }

func (n *latestRecord[E, P]) storeIfNewer(r *E) (isNew bool) {
	for {
		old := n.Load()
		if P(r).epochOrZero() <= P(old).epochOrZero() {
			return false
		}
		if n.CompareAndSwap(old, r) {
			return true
		}
	}
}

func saveIfNewer[E any, P versionedRecord[E]](s raft.StableStore, key []byte, r P) {
	if r.epochOrZero() <= P(loadStored[E](s, key)).epochOrZero() {
		return
	}
	if b, err := json.Marshal(r); err == nil {
		_ = s.Set(key, b) // a disk that fails has raft restarted
	}
}

// loadStored is nil where there is none that can be read: the log has it, too.
func loadStored[E any](s raft.StableStore, key []byte) *E {
	b, err := s.Get(key)
	if err != nil || len(b) == 0 {
		return nil
	}
	r := new(E)
	if json.Unmarshal(b, r) != nil {
		return nil
	}
	return r
}
