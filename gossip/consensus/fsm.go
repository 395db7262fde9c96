package consensus

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// stateMachine is this node's copy of the document, which raft's log drives, and the ledger that is
// read from it. Besides it keeps what is this node's own: when it applied the last renewal, by its
// own monotonic clock, and the configuration's index.
type stateMachine struct {
	mu             sync.Mutex
	doc            document
	state          *clusterState
	legacyProtocol int                     // by which commands are judged before the change-over
	invalidErr     error                   // why state is not what the others have agreed on
	invalidAt      time.Time               // and since when
	renewedAt      map[renewalID]time.Time // of each lease in force
	clockSetAt     time.Time               // when the state's Clock was last set here
	clockSetLive   bool                    // that was when the command was given, and not in a replay
	raft           atomic.Pointer[raft.Raft]
	recoverySerial uint64
	recoveredAt    time.Time
	configIndex    uint64
	lastApplied    uint64 // of the last entry applied since the start
	*recordCache
}

// renewalID tells one renewal of one lease from every other.
type renewalID struct {
	token, renewed uint64
	phase          model.LeasePhase
}

func (g *grant) renewal() renewalID { return renewalID{g.Token, g.Renewed, g.Phase} }

func newStateMachine(m *recordCache) *stateMachine {
	return &stateMachine{state: newClusterState(), recordCache: m}
}

// Apply implements raft.FSM. It says whether a write counts, the same on every node, and never
// fails on what it does not understand.
func (m *stateMachine) Apply(l *raft.Log) (result any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	clock := m.state.Clock
	var e logEntry
	if json.Unmarshal(l.Data, &e) == nil && e.Write != nil {
		result = m.applyWrite(l.Index, e.Write)
	} else {
		result = m.applyLegacyEntry(l)
	}
	if m.state.Clock != clock {
		r := m.raft.Load()
		m.clockSetAt, m.clockSetLive = time.Now(), r != nil && r.CurrentTerm() == l.Term
	}
	m.lastApplied = l.Index
	m.trackStateChange()
	return result
}

func (m *stateMachine) applyWrite(index uint64, w *casWrite) bool {
	if errors.Is(m.invalidErr, errLogGap) {
		return false
	}
	taken, err := m.doc.applyWrite(index, w)
	switch {
	case err != nil:
		m.setState(nil, err)
	case taken && m.invalidErr != nil:
		m.setState(decodeState(m.doc.Keys))
	case taken:
		m.setState(m.state.decodeAfterWrite(w, m.doc.Keys))
	}
	return taken
}

// loadDocument goes on from a whole document.
func (m *stateMachine) loadDocument(d document) {
	if m.doc = d; d.Keys == nil {
		m.doc.Keys = keyValues{}
	}
	m.setState(decodeState(d.Keys))
	if !m.migrated.Swap(true) {
		m.signalChange()
	}
}

// setState puts a ledger in force. Where there is none the last one stays, for display alone.
func (m *stateMachine) setState(s *clusterState, err error) {
	if err == nil {
		m.state = s
	} else if m.invalidErr == nil {
		m.invalidAt = time.Now()
	}
	m.invalidErr = err
}

// evaluate has the leader decide on a command by its copy, and returns the entry for the log.
func (m *stateMachine) evaluate(c command, wall func() time.Time) (data []byte, a commandResult, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := wall()
	c.At, c.clockStep, c.knownRecords = now.UnixMilli(), m.clockStep(now), m.cachedRecords()
	if m.doc.Index == 0 && m.migrated.Load() { // and a snapshot of an earlier release has left that out
		m.setState(nil, errLogGap)
	}
	var e any
	switch {
	case m.invalidErr != nil:
		err = m.invalidErr
	case m.doc.Index == 0:
		a.Code = codeOK
		e, err = m.newLegacyEntry(c)
	default:
		var w *casWrite
		w, a, err = m.doc.evaluate(c)
		e = logEntry{w}
	}
	if err == nil {
		data, err = json.Marshal(e)
	}
	return data, a, err
}

// invalidSince says since when, and why, this copy is good for nothing but to follow the log.
func (m *stateMachine) invalidSince() (time.Time, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.invalidAt, m.invalidErr
}

// appliedIndex is the index of the last entry that this copy has seen.
func (m *stateMachine) appliedIndex() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lastApplied
}

// trackStateChange remembers the records, and starts this node's own count for a renewal it has just applied.
func (m *stateMachine) trackStateChange() {
	m.mergeRecords(m.state.records())
	heardAt := map[renewalID]time.Time{}
	for _, g := range m.state.grants() {
		heardAt[g.renewal()] = cmp.Or(m.renewedAt[g.renewal()], time.Now())
	}
	m.renewedAt = heardAt
	if m.state.RecoverySerial != m.recoverySerial {
		m.recoverySerial, m.recoveredAt = m.state.RecoverySerial, time.Now()
	}
}

// StoreConfiguration implements raft.ConfigurationStore.
func (m *stateMachine) StoreConfiguration(index uint64, _ raft.Configuration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.configIndex = index
}

// lastConfigIndex is the index of the newest configuration entry, 0 where none was
// seen since the start: raft's own GetConfiguration does not tell it.
func (m *stateMachine) lastConfigIndex() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.configIndex
}

// Snapshot implements raft.FSM.
func (m *stateMachine) Snapshot() (raft.FSMSnapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if errors.Is(m.invalidErr, errLogGap) { // which only the log shows
		return nil, m.invalidErr
	}
	b, err := json.Marshal(m.snapshotContents())
	if err != nil {
		return nil, fmt.Errorf("write lease snapshot: %w", err)
	}
	return snapshot(b), nil
}

// Restore implements raft.FSM: the old state stays where the new one cannot
// be read.
func (m *stateMachine) Restore(r io.ReadCloser) error {
	defer r.Close()
	b, err := io.ReadAll(r)
	if err != nil {
		return fmt.Errorf("read lease snapshot: %w", err)
	}
	i, err := decodeSnapshot(b)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if i.Document != nil {
		m.loadDocument(*i.Document)
	} else {
		m.doc, m.state, m.legacyProtocol, m.invalidErr = document{}, &i.clusterState, i.ProtocolVersion, nil
	}
	m.clockSetAt, m.clockSetLive, m.renewedAt, m.recoverySerial = time.Now(), false, nil, 0
	m.trackStateChange()
	return nil
}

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

// agedGrant is a lease, and how long ago this node applied its last renewal.
type agedGrant struct {
	grant
	age time.Duration
}

// currentLeases returns the leases in force.
func (m *stateMachine) currentLeases() []agedGrant {
	m.mu.Lock()
	defer m.mu.Unlock()
	var leases []agedGrant
	for _, g := range m.state.grants() {
		leases = append(leases, agedGrant{*g, time.Since(m.renewedAt[g.renewal()])})
	}
	return leases
}

// expiry is when the lease ends by this node's clock, unless it is renewed or critical.
func (m *stateMachine) expiry(g *grant) time.Time {
	return m.renewedAt[g.renewal()].Add(expiryDelay(g.TTL))
}

// hasDocument says that this copy has come to the change-over.
func (m *stateMachine) hasDocument() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.doc.Index != 0
}

// records are those of this copy.
func (m *stateMachine) records() coreRecords {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.records()
}

// clusterID is empty until the cluster has one.
func (m *stateMachine) clusterID() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.ClusterID
}

// checkToken answers by this node's copy; donor is empty where it may be any node.
func (m *stateMachine) checkToken(donor, clusterID string, token uint64, holder string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.state
	g := s.grantByToken(token)
	switch {
	case s.ClusterID == "" || m.invalidErr != nil:
		return model.ErrTokenAhead
	case s.ClusterID != clusterID:
		return model.ErrTokenStale
	case s.LastToken < token:
		return model.ErrTokenAhead
	case g == nil || g.Holder != holder:
		return model.ErrTokenStale
	case donor != "" && (g != s.Lease || g.Donor != donor): // a repair lease allows no clone
		return model.ErrTokenStale
	}
	return nil
}

// view copies the state for display, by a clock that says now. Its lease has lapsed where this copy
// has seen no renewal for the lease's whole time: true unless a leader says otherwise.
func (m *stateMachine) view(now time.Time) model.ConsensusState {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := *m.state
	s.applyClockStep(m.clockStep(now), now.UnixMilli())
	v := model.ConsensusState{
		ClusterID: s.ClusterID, Breaker: s.Breaker, LastToken: s.LastToken,
		History: slices.Clone(s.History), Accepted: s.Accepted, Failovers: s.Failovers,
		Attempts: s.Attempts.Clone(),
	}
	if p := m.primary.Load(); p != nil {
		v.Primary, v.FormerPrimaries = new(p.PrimaryRecord), slices.Clone(p.Former)
	}
	if s.Clock != 0 {
		v.Clock = time.UnixMilli(s.Clock).UTC()
	}
	if s.Lease != nil {
		v.Lease = new(s.Lease.LeaseInfo)
		if expiry := m.expiry(s.Lease); s.Lease.Phase == model.PhaseCopying && time.Now().After(expiry) {
			v.ExpiredAt = state.StampOf(expiry)
		}
	}
	v.RepairLeaseSupported = s.OldestEdition >= protocolRepairLease
	if g := s.RepairLease; g != nil && time.Now().Before(m.expiry(g)) { // an older leader would never end it
		v.RepairLease = new(g.LeaseInfo)
	}
	for _, p := range s.Pauses {
		if p.Until.IsZero() || p.Until.After(now) {
			v.Pauses = append(v.Pauses, p)
		}
	}
	slices.SortStableFunc(v.Pauses, longestFirst)
	return v
}
