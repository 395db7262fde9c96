package state

import (
	"cmp"
	"slices"
	"strconv"
)

// SemiSyncMode is a value of policy.semi_sync.
type SemiSyncMode string

// The modes differ in what happens when no replica can acknowledge commits.
const (
	SemiSyncManual SemiSyncMode = "manual" // the operator configures semi-sync
	SemiSyncAuto   SemiSyncMode = "auto"   // writes continue, and automatic failover is suspended
	SemiSyncStrict SemiSyncMode = "strict" // commits wait
)

// ManagedSemiSync is the part of the [PrimaryRecord] that says who acknowledges commits. Servers are configured from
// it, and a failover relies on it. Package healing/topology/semisync describes how it changes.
type ManagedSemiSync struct {
	// Mode is [SemiSyncManual] only while resilver turns semi-sync off, before it removes this record.
	Mode SemiSyncMode `json:"mode"`
	// Acknowledgers includes every node that may acknowledge a commit, sorted by name.
	Acknowledgers []Acknowledger `json:"acknowledgers,omitempty"`
	// WaitFor is how many acknowledgements the primary must wait for. At 0 its semi-sync is off.
	WaitFor int `json:"wait_for"`
	// Guaranteed is how many Acknowledgers have received each acknowledged commit. It is at most WaitFor. At 0,
	// automatic failover is suspended.
	Guaranteed int `json:"guaranteed"`
	// ForeignClient is set while an unrecorded semi-sync client is connected to the primary. Guaranteed is then 0.
	ForeignClient bool `json:"foreign_client,omitempty"`
	// Since is when [ManagedSemiSync.Protected] last changed.
	Since Stamp `json:"since"`
}

// Acknowledger is a node that may acknowledge commits.
type Acknowledger struct {
	Node string `json:"node"`
	// Leaving tells the node to stop acknowledging. A failover needs it until it has been removed.
	Leaving bool `json:"leaving,omitempty"`
	// Run is the mysqld process whose relay log holds what the node has acknowledged. It is zero if the relay log cannot
	// be relied on, as during a repair.
	Run
}

// ManagedSemiSync returns the semi-sync record, or nil if resilver does not manage semi-sync. p may be nil.
func (p *PrimaryRecord) ManagedSemiSync() *ManagedSemiSync {
	if p == nil {
		return nil
	}
	return p.SemiSync
}

// InUse reports whether semi-sync is managed, and is not being turned off. m may be nil.
func (m *ManagedSemiSync) InUse() bool { return m != nil && m.Mode != SemiSyncManual }

// Protected reports whether semi-sync guarantees that at least one replica has every commit that a client saw succeed.
// m.Guaranteed is the number of replicas that have each such commit. m may be nil.
func (m *ManagedSemiSync) Protected() bool { return m != nil && m.Guaranteed > 0 }

// UnprotectedReason says why semi-sync does not guarantee that a replica has every commit, which suspends automatic
// failover. It returns "" if the guarantee holds.
func (m *ManagedSemiSync) UnprotectedReason() string {
	switch {
	case m.Protected():
		return ""
	case m.ForeignClient:
		return "a semi-sync client that resilver does not manage is acknowledging commits"
	case m.WaitFor > 0:
		return "no replica has confirmed yet that it has the earlier commits"
	}
	return "no replica acknowledges commits"
}

// Find returns the node's entry among the replicas that may acknowledge commits, or nil if it has none.
func (m *ManagedSemiSync) Find(node string) *Acknowledger {
	if i := slices.IndexFunc(m.Acknowledgers, func(a Acknowledger) bool { return a.Node == node }); i >= 0 {
		return &m.Acknowledgers[i]
	}
	return nil
}

// Active returns the nodes that must acknowledge commits.
func (m *ManagedSemiSync) Active() (nodes []string) {
	for _, a := range m.Acknowledgers {
		if !a.Leaving {
			nodes = append(nodes, a.Node)
		}
	}
	return nodes
}

// MustAcknowledge reports whether the node is one of the replicas that must acknowledge commits, and has not been told to
// stop.
func (m *ManagedSemiSync) MustAcknowledge(node string) bool {
	a := m.Find(node)
	return a != nil && !a.Leaving
}

// ReliesOnRelayLog reports whether the node's relay log must be kept, because it may have the only copy of an
// acknowledged commit outside the primary. That is so while its entry names a process, and until a leaving node has been
// removed. m may be nil.
func (m *ManagedSemiSync) ReliesOnRelayLog(node string) bool {
	if m == nil {
		return false
	}
	entry := m.Find(node)
	return entry != nil && (entry.Leaving || entry.Known())
}

// Clone returns a copy that may be modified.
func (m *ManagedSemiSync) Clone() *ManagedSemiSync {
	clone := *m
	clone.Acknowledgers = slices.Clone(m.Acknowledgers)
	return &clone
}

// Put adds a node to the sorted list of replicas that may acknowledge commits, or replaces its entry there.
func (m *ManagedSemiSync) Put(entry Acknowledger) {
	m.Remove(entry.Node)
	m.Acknowledgers = append(m.Acknowledgers, entry)
	slices.SortFunc(m.Acknowledgers, func(a, b Acknowledger) int { return cmp.Compare(a.Node, b.Node) })
}

// Remove removes the node from the list of replicas that may acknowledge commits, if it is listed.
func (m *ManagedSemiSync) Remove(node string) {
	m.Acknowledgers = slices.DeleteFunc(m.Acknowledgers, func(a Acknowledger) bool { return a.Node == node })
}

// AfterExternalPromotion returns the semi-sync record for a new primary that resilver did not promote. Nothing is known
// about which replicas have that server's commits, so the result guarantees none. It is nil if m is nil.
func (m *ManagedSemiSync) AfterExternalPromotion(now Stamp) *ManagedSemiSync {
	if m == nil {
		return nil
	}

	next := m.Clone()
	next.WaitFor = m.Mode.MinWaitFor()
	next.Guaranteed = 0
	next.Since = now
	return next
}

// MinWaitFor returns how many semi-sync acknowledgements the primary waits for in this mode even if no replica is
// available.
func (m SemiSyncMode) MinWaitFor() int {
	if m == SemiSyncStrict {
		return 1
	}
	return 0
}

// ManagedSourceSettings returns the settings of a primary that waits for count replicas, in the form of
// [RoleChange.SemiSync]. The timeout of 49 days is the largest that both engines accept.
func ManagedSourceSettings(count int) map[string]string {
	if count == 0 {
		return nil
	}
	return map[string]string{
		"timeout":                "4294967295",
		"wait_for_replica_count": strconv.Itoa(count),
		"wait_no_replica":        "ON",
		"wait_point":             "AFTER_SYNC",
	}
}
