package consensus

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
)

// stateMachine is this node's copy of the document, to which Raft applies the log. It also holds what is not
// replicated: the times at which this node applied certain entries, on its own monotonic clock.
type stateMachine struct {
	mu    sync.Mutex
	doc   document
	state *clusterState // decoded from doc; before the migration, legacy commands modify it directly
	// legacyProtocol is the protocol version whose rules apply to commands before the migration.
	legacyProtocol int

	invalidErr error     // why state does not match what the cluster has agreed on; nil if it does
	invalidAt  time.Time // when state became invalid

	renewedAt    map[renewalID]time.Time // when this node applied the last renewal of each current lease
	clockSetAt   time.Time               // when this node last applied a change of state.Clock
	clockSetLive bool                    // that change was applied in its own term, not replayed from an old log

	raft           atomic.Pointer[raft.Raft]
	recoverySerial uint64    // the last value of state.RecoverySerial that this node has seen
	recoveredAt    time.Time // when this node applied that value
	configIndex    uint64    // log index of the newest Raft configuration
	lastApplied    uint64    // log index of the last entry applied since Raft started

	*recordCache
}

// renewalID uniquely identifies one renewal of one lease.
type renewalID struct {
	token   uint64
	renewed uint64
	phase   model.LeasePhase
}

// lastRenewalID returns a value that identifies the lease's last renewal. It changes with every renewal and change of
// phase.
func (g *grant) lastRenewalID() renewalID {
	return renewalID{token: g.Token, renewed: g.Renewed, phase: g.Phase}
}

func newStateMachine(cache *recordCache) *stateMachine {
	return &stateMachine{state: newClusterState(), recordCache: cache}
}

// Apply applies a committed Raft log entry to this node's copy of the cluster state. It implements raft.FSM. It returns
// whether the entry took effect, which is the same on every node. For a command in the legacy log format, it returns a
// commandResult instead. It never fails on an entry that it does not understand. If the entry changes the time recorded
// in the state (m.state.Clock), Apply notes when that happened. clockSetLive says that the entry is from the current
// term, and not replayed from an old log.
func (m *stateMachine) Apply(log *raft.Log) (result any) {
	m.mu.Lock()
	defer m.mu.Unlock()

	previousClock := m.state.Clock
	var entry logEntry
	if json.Unmarshal(log.Data, &entry) == nil && entry.Write != nil {
		result = m.applyWrite(log.Index, entry.Write)
	} else {
		result = m.applyLegacyEntry(log)
	}

	if m.state.Clock != previousClock {
		r := m.raft.Load()
		m.clockSetAt = time.Now()
		m.clockSetLive = r != nil && r.CurrentTerm() == log.Term
	}
	m.lastApplied = log.Index
	m.trackStateChange()
	return result
}

// applyWrite applies one log entry's key changes to m.doc, the replicated key-value form of the cluster state. It then
// decodes m.state from the result. It reports whether the changes took effect. The caller must hold m.mu.
func (m *stateMachine) applyWrite(index uint64, write *casWrite) bool {
	if errors.Is(m.invalidErr, errLogGap) {
		return false
	}

	applied, err := m.doc.applyWrite(index, write)
	switch {
	case err != nil:
		m.setState(nil, err)
	case applied && m.invalidErr != nil: // m.state is out of date, so no part of it can be reused
		m.setState(decodeState(m.doc.Keys))
	case applied:
		m.setState(m.state.decodeAfterWrite(write, m.doc.Keys))
	}
	return applied
}

// loadDocument replaces m.doc, the replicated key-value form of the cluster state, with doc. It then decodes m.state
// from it. doc comes from a snapshot, or from the log entry that ends the legacy Raft log format. Either proves that
// the cluster has left that format, so loadDocument also sets m.migrated. The caller must hold m.mu.
func (m *stateMachine) loadDocument(doc document) {
	m.doc = doc
	if doc.Keys == nil {
		m.doc.Keys = keyValues{}
	}
	m.setState(decodeState(doc.Keys))

	alreadyMigrated := m.migrated.Swap(true)
	if !alreadyMigrated {
		m.signalChange()
	}
}

// setState installs a newly decoded state. If err is not nil, it marks this node's copy as invalid instead, and keeps
// the previous state for display only. The caller must hold m.mu.
func (m *stateMachine) setState(decoded *clusterState, err error) {
	if err == nil {
		m.state = decoded
	} else if m.invalidErr == nil {
		m.invalidAt = time.Now()
	}
	m.invalidErr = err
}

// trackStateChange updates what this node derives from m.state, and must be called after every change of m.state. It
// caches the primary record, the settings and the removed nodes. If a lease was renewed, it notes the local time, from
// which the lease's expiry is counted. It also notes the local time if the cluster was re-formed after a loss of
// quorum, which blocks new leases for a while. The caller must hold m.mu.
func (m *stateMachine) trackStateChange() {
	m.mergeRecords(m.state.records())

	renewedAt := map[renewalID]time.Time{}
	for _, lease := range m.state.grants() {
		renewedAt[lease.lastRenewalID()] = cmp.Or(m.renewedAt[lease.lastRenewalID()], time.Now())
	}
	m.renewedAt = renewedAt

	if m.state.RecoverySerial != m.recoverySerial {
		m.recoverySerial = m.state.RecoverySerial
		m.recoveredAt = time.Now()
	}
}

// evaluate works out what a command would do to the leader's copy of the cluster state, and leaves that copy unchanged.
// It returns the encoded Raft log entry to append, and the command's result. It fails if the copy is invalid.
//
// If there is no document yet, it returns the migration entry instead, with the result code codeMigrated.
func (m *stateMachine) evaluate(cmd command, wallClock func() time.Time) (data []byte, result commandResult, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	now := wallClock()
	cmd.At = now.UnixMilli()
	cmd.clockStep = m.clockStep(now)
	cmd.knownRecords = m.cachedRecords()

	if m.doc.Index == 0 && m.migrated.Load() {
		// The cluster has left the legacy log format, but this node has since loaded a snapshot from an older release,
		// which lacks the key-value form of the state (m.doc).
		m.setState(nil, errLogGap)
	}
	if m.invalidErr != nil {
		return nil, commandResult{}, m.invalidErr
	}

	var entry any
	if m.doc.Index == 0 {
		result.Code = codeMigrated
		entry, err = m.newMigrationEntry(cmd)
	} else {
		var write *casWrite
		write, result, err = m.doc.evaluate(cmd)
		entry = logEntry{Write: write}
	}
	if err != nil {
		return nil, result, err
	}

	data, err = json.Marshal(entry)
	return data, result, err
}

// StoreConfiguration remembers the log index of the newest Raft configuration. It implements raft.ConfigurationStore.
func (m *stateMachine) StoreConfiguration(index uint64, _ raft.Configuration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.configIndex = index
}

// lastConfigIndex returns the log index of the newest Raft configuration, or 0 if none was applied since Raft started.
// Raft's own GetConfiguration does not report that index.
func (m *stateMachine) lastConfigIndex() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.configIndex
}

// Snapshot encodes this node's copy of the cluster state, so that Raft can truncate its log. It implements raft.FSM.
func (m *stateMachine) Snapshot() (raft.FSMSnapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if errors.Is(m.invalidErr, errLogGap) {
		// This node has missed changes of the state. Only the log reveals that, and a snapshot would hide it.
		return nil, m.invalidErr
	}
	data, err := json.Marshal(m.snapshotContents())
	if err != nil {
		return nil, fmt.Errorf("write lease snapshot: %w", err)
	}
	return snapshot(data), nil
}

// Restore implements raft.FSM. It leaves the state unchanged if the snapshot cannot be read.
func (m *stateMachine) Restore(reader io.ReadCloser) error {
	defer reader.Close()
	data, err := io.ReadAll(reader)
	if err != nil {
		return fmt.Errorf("read lease snapshot: %w", err)
	}
	contents, err := decodeSnapshot(data)
	if err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if contents.Document != nil {
		m.loadDocument(*contents.Document)
	} else { // the snapshot dates from when the cluster used the legacy log format
		m.doc = document{}
		m.state = &contents.clusterState
		m.legacyProtocol = contents.ProtocolVersion
		m.invalidErr = nil
	}

	// The age of the snapshot is unknown, so all local timers start now.
	m.clockSetAt = time.Now()
	m.clockSetLive = false
	m.renewedAt = nil
	m.recoverySerial = 0
	m.trackStateChange()
	return nil
}

// snapshot is a snapshotData encoded as JSON.
type snapshot []byte

// Persist implements raft.FSMSnapshot.
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		_ = sink.Cancel()
		return fmt.Errorf("write lease snapshot: %w", err)
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (s snapshot) Release() {}

// invalidSince returns since when and why this node's copy of the cluster state is unusable. The error is nil if the
// copy is valid. A node with an invalid copy still follows the Raft log. It must not evaluate commands, or confirm that
// another node holds a lease.
func (m *stateMachine) invalidSince() (time.Time, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.invalidAt, m.invalidErr
}

// appliedIndex returns the log index of the last applied entry.
func (m *stateMachine) appliedIndex() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lastApplied
}

// agedGrant is a lease together with the time since this node applied its last renewal.
type agedGrant struct {
	grant
	age time.Duration
}

// currentLeases returns copies of the rebuild lease and the repair lease, if they are held. Each comes with its age:
// the time since this node applied its last renewal.
func (m *stateMachine) currentLeases() []agedGrant {
	m.mu.Lock()
	defer m.mu.Unlock()

	var leases []agedGrant
	for _, lease := range m.state.grants() {
		leases = append(leases, agedGrant{grant: *lease, age: time.Since(m.renewedAt[lease.lastRenewalID()])})
	}
	return leases
}

// expiry returns when the lease expires on this node's clock if it is not renewed. The result does not apply to a lease
// in its critical phase (from stopping mysqld onwards), which never expires. The caller must hold m.mu.
func (m *stateMachine) expiry(lease *grant) time.Time {
	return m.renewedAt[lease.lastRenewalID()].Add(expiryDelay(lease.TTL))
}

// hasMigrated reports whether this node has applied the cluster's migration from the legacy Raft log format to the
// current one. Only the current format fills m.doc, the key-value form of the cluster state.
func (m *stateMachine) hasMigrated() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.doc.Index != 0
}

// records returns the primary record, the cluster-wide settings and the removed nodes according to this node's own log.
// The record cache may have newer ones, learned from other members.
func (m *stateMachine) records() coreRecords {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.records()
}

// clusterID returns the cluster's id, or "" if it has none yet.
func (m *stateMachine) clusterID() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.ClusterID
}

// checkToken returns nil if the node named holder has a lease with the given token, according to this node's copy of
// the cluster state. Unless donor is empty, that lease must also allow a clone from the node named donor. The error is
// model.ErrTokenAhead if this node cannot tell yet, and otherwise model.ErrTokenStale.
func (m *stateMachine) checkToken(donor, clusterID string, token uint64, holder string) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	s := m.state
	lease := s.grantByToken(token)
	switch {
	case s.ClusterID == "" || m.invalidErr != nil:
		return model.ErrTokenAhead
	case s.ClusterID != clusterID:
		return model.ErrTokenStale
	case s.LastToken < token:
		return model.ErrTokenAhead
	case lease == nil || lease.Holder != holder:
		return model.ErrTokenStale
	case donor != "" && (lease != s.Lease || lease.Donor != donor): // a repair lease allows no clone
		return model.ErrTokenStale
	}
	return nil
}
