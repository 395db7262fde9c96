package consensus

import (
	"encoding/json"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// records are what a node must know also where it hears no leader.
type records struct {
	// Removed lets one that is about to join know the gossip key, too.
	Removed []removal        `json:"removed,omitempty"`
	Primary *primaryRecord   `json:"primary,omitempty"`
	Config  *clusterSettings `json:"config,omitempty"`
}

// recordCache are the newest of them that this node has had from its copy of the log, or from
// another member. They are kept beside the log, which raft applies at a start only once it hears
// of a leader, and not at all on a full disk.
type recordCache struct {
	removed     *removals
	primary     latestRecord[primaryRecord, *primaryRecord]
	config      latestRecord[clusterSettings, *clusterSettings]
	changedOver atomic.Bool
	// news has room for one. It is told of what is new, and when this node begins to lead.
	news chan struct{}
}

func newRemembered(r *removals) *recordCache {
	return &recordCache{removed: r, news: make(chan struct{}, 1)}
}

func (m *recordCache) known() records {
	return records{m.removed.all(), m.primary.Load(), m.config.Load()}
}

func (m *recordCache) learn(r records) {
	m.removed.learn(r.Removed)
	primary, config := m.primary.learn(r.Primary), m.config.learn(r.Config)
	if primary || config {
		m.wake()
	}
}

func (m *recordCache) wake() {
	select {
	case m.news <- struct{}{}:
	default:
	}
}

// Where the records are kept beside the log.
var (
	primaryKey = []byte("resilver-primary")
	configKey  = []byte("resilver-config")
	changedKey = []byte("resilver-changed-over")
)

// save writes down what is not yet.
func (m *recordCache) save(s raft.StableStore) {
	keep(s, primaryKey, m.primary.Load())
	keep(s, configKey, m.config.Load())
	if m.changedOver.Load() && stored[bool](s, changedKey) == nil {
		_ = s.Set(changedKey, []byte("true")) // as in keep
	}
}

// recall learns what was written down.
func (m *recordCache) recall(s raft.StableStore) {
	m.learn(records{Primary: stored[primaryRecord](s, primaryKey), Config: stored[clusterSettings](s, configKey)})
	m.changedOver.CompareAndSwap(false, stored[bool](s, changedKey) != nil)
}

// record is one that the group replaces as a whole: the later one counts.
type record[E any] interface {
	*E
	epochOrZero() uint64 // 0 of nil
}

// latestRecord is the newest record that this node has seen. It outlives raft, and can be read
// under any lock.
type latestRecord[E any, P record[E]] struct{ atomic.Pointer[E] }

func (n *latestRecord[E, P]) learn(r *E) (isNew bool) {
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

func keep[E any, P record[E]](s raft.StableStore, key []byte, r P) {
	if r.epochOrZero() <= P(stored[E](s, key)).epochOrZero() {
		return
	}
	if b, err := json.Marshal(r); err == nil {
		_ = s.Set(key, b) // a disk that fails has raft restarted
	}
}

// stored is nil where there is none that can be read: the log has it, too.
func stored[E any](s raft.StableStore, key []byte) *E {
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
