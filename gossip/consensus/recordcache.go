package consensus

import (
	"encoding/json"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// The keys of the cached records in Raft's stable store.
var (
	primaryKey  = []byte("resilver-primary")
	configKey   = []byte("resilver-config")
	migratedKey = []byte("resilver-changed-over")
)

// coreRecords is the part of the cluster state that a node must know even while it has no leader.
type coreRecords struct {
	// Removed also tells the current gossip key to a node that is about to join.
	Removed []removal        `json:"removed,omitempty"`
	Primary *primaryRecord   `json:"primary,omitempty"`
	Config  *clusterSettings `json:"config,omitempty"`
}

// recordCache holds the newest core records that this node has seen, in its own log or in another member's status.
// They are saved separately from the log. After a start, Raft applies the log only once it hears from a leader, and
// on a full disk it does not apply it at all.
type recordCache struct {
	removed  *removalList
	primary  latestRecord[primaryRecord, *primaryRecord]
	config   latestRecord[clusterSettings, *clusterSettings]
	migrated atomic.Bool // the cluster has migrated from the legacy log format
	// changed is signalled when there is something new to save, and when this node becomes the leader.
	changed chan struct{}
}

func newRecordCache(removed *removalList) *recordCache {
	return &recordCache{removed: removed, changed: make(chan struct{}, 1)}
}

// cachedRecords returns the newest primary record, cluster-wide settings and removed nodes that this node has seen, in
// its own log or in another member's status.
func (c *recordCache) cachedRecords() coreRecords {
	return coreRecords{Removed: c.removed.all(), Primary: c.primary.Load(), Config: c.config.Load()}
}

// mergeRecords adds the given node removals to the cache. It replaces the cached primary record and settings if the
// given ones are newer.
func (c *recordCache) mergeRecords(records coreRecords) {
	c.removed.merge(records.Removed)
	primaryChanged := c.primary.storeIfNewer(records.Primary)
	configChanged := c.config.storeIfNewer(records.Config)
	if primaryChanged || configChanged {
		c.signalChange()
	}
}

// signalChange wakes up Node.maintainRecords, which saves the cached records to disk. It does not block.
func (c *recordCache) signalChange() {
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// saveRecords writes the cached primary record and settings to the store, if they have changed. Once the cluster has
// migrated from the legacy log format, it saves that fact too.
func (c *recordCache) saveRecords(store raft.StableStore) {
	saveIfNewer(store, primaryKey, c.primary.Load())
	saveIfNewer(store, configKey, c.config.Load())
	if c.migrated.Load() && loadStored[bool](store, migratedKey) == nil {
		_ = store.Set(migratedKey, []byte("true")) // a failed write restarts Raft
	}
}

// loadRecords reads the saved primary record and settings from the store into the cache, unless the cached ones are
// newer. It also reads whether the cluster has migrated from the legacy log format.
func (c *recordCache) loadRecords(store raft.StableStore) {
	c.mergeRecords(coreRecords{
		Primary: loadStored[primaryRecord](store, primaryKey),
		Config:  loadStored[clusterSettings](store, configKey),
	})
	if loadStored[bool](store, migratedKey) != nil {
		c.migrated.Store(true)
	}
}

// versionedRecord is a pointer to a record that is always replaced as a whole. The one with the higher epoch wins.
type versionedRecord[E any] interface {
	*E
	epochOrZero() uint64 // returns 0 for a nil pointer
}

// latestRecord holds the newest version of a record that this node has seen. It outlives a Raft instance, and is
// lock-free, so it can be read while holding any lock.
type latestRecord[E any, P versionedRecord[E]] struct{ atomic.Pointer[E] }

// storeIfNewer stores record if its epoch is higher than that of the current one, and reports whether it did.
func (l *latestRecord[E, P]) storeIfNewer(record *E) bool {
	for {
		current := l.Load()
		if P(record).epochOrZero() <= P(current).epochOrZero() {
			return false
		}
		if l.CompareAndSwap(current, record) {
			return true
		}
	}
}

// saveIfNewer writes record to the store under key, if its epoch is higher than that of the stored record.
func saveIfNewer[E any, P versionedRecord[E]](store raft.StableStore, key []byte, record P) {
	if record.epochOrZero() <= P(loadStored[E](store, key)).epochOrZero() {
		return
	}
	if data, err := json.Marshal(record); err == nil {
		_ = store.Set(key, data) // a failed write restarts Raft
	}
}

// loadStored decodes the JSON value under key. It returns nil if the value is missing or unreadable, which is
// tolerable because the log contains it too.
func loadStored[E any](store raft.StableStore, key []byte) *E {
	data, err := store.Get(key)
	if err != nil || len(data) == 0 {
		return nil
	}

	value := new(E)
	if json.Unmarshal(data, value) != nil {
		return nil
	}
	return value
}
