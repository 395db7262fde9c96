package consensus

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Bounds of what the ledger keeps.
const (
	maxHistory       = 64
	maxScanRecords   = 16 // of these
	maxRecentResults = 64
	maxPauses        = 64
	maxTextBytes     = 1024
)

// clusterState is the document as this release reads it. Commands change it by apply alone, which is
// pure: no clock, no configuration, no I/O.
type clusterState struct {
	ClusterID string `json:"cluster_id"`
	// Serial is the number of the last command. It only grows, also where a majority was lost,
	// and tokens and epochs are taken from it.
	Serial    uint64        `json:"serial,omitempty"`
	LastToken uint64        `json:"last_token"`
	Clock     int64         `json:"clock"`          // largest At seen since the last step, in milliseconds
	Skew      int64         `json:"skew,omitempty"` // the sum of all steps
	Lease     *grant        `json:"lease"`
	Pauses    []model.Pause `json:"pauses"`
	Breaker   model.Breaker `json:"breaker"`
	// BreakerOpenedFor is the rebuild for which the breaker was opened, as its lease was overdue.
	BreakerOpenedFor rebuildRef        `json:"open_for,omitzero"`
	Accepted         *model.Acceptance `json:"accepted,omitempty"`
	History          []model.Record    `json:"history"` // newest first; the running one included
	model.Attempts
	RecentResults []cachedResult   `json:"seen"` // oldest first
	Removed       []removal        `json:"removed,omitempty"`
	Primary       *primaryRecord   `json:"primary,omitempty"`
	Config        *clusterSettings `json:"config,omitempty"`
	// Failovers are the last ones, the newest first.
	Failovers []state.RoleChange `json:"failovers,omitempty"`
	// RecoverySerial is the command by which the group was formed anew, until no lease from
	// before can be in force.
	RecoverySerial uint64 `json:"founded,omitempty"`
	// RepairLease is described in repairlease.go.
	RepairLease *grant `json:"repair_lease,omitempty"`
	// OldestEdition is the edition that all members are known to have.
	OldestEdition int `json:"oldest_edition,omitempty"`
}

// grant is the lease in force.
type grant struct {
	model.LeaseInfo
	Overdue bool `json:"overdue"` // critical for longer than critical_max
}

// rebuildRef is a rebuild, under whatever lease.
type rebuildRef struct {
	Node string `json:"node"`
	ID   string `json:"id"`
}

func (g *grant) rebuild() rebuildRef { return rebuildRef{g.Holder, g.ID} }

// cachedResult is the answer to a request, for when that is repeated.
type cachedResult struct {
	RequestID string        `json:"req"`
	Result    commandResult `json:"answer"`
	Serial    uint64        `json:"serial"`
}

func newClusterState() *clusterState {
	return &clusterState{Attempts: model.Attempts{Nodes: map[string]model.NodeAttempts{}}}
}

// apply judges the command of that number.
func (s *clusterState) apply(serial uint64, c command) commandResult {
	return s.evaluateOnce(serial, c, func() commandResult {
		s.applyClockStep(c.clockStep, c.At)
		s.Clock, s.Skew = max(s.Clock, c.At), s.Skew+c.clockStep
		s.mergeRecords(c.knownRecords, c.At)
		return s.runOperation(serial, c)
	})
}

// evaluateOnce has a request judged the first time, and gives a repeat the same answer.
func (s *clusterState) evaluateOnce(serial uint64, c command, judge func() commandResult) commandResult {
	if c.V != commandVersion {
		return invalid(fmt.Sprintf("unknown command version %d", c.V))
	}
	if c.RequestID == "" || len(c.RequestID) > maxRequestIDBytes {
		return invalid("bad request id")
	}
	if i := slices.IndexFunc(s.RecentResults, func(old cachedResult) bool { return old.RequestID == c.RequestID }); i >= 0 {
		return s.RecentResults[i].Result
	}
	a := judge()
	a.ClusterID = s.ClusterID
	s.RecentResults = append(s.RecentResults[max(0, len(s.RecentResults)+1-maxRecentResults):], cachedResult{c.RequestID, a, serial})
	return a
}

func (s *clusterState) runOperation(serial uint64, c command) commandResult {
	if run, ok := operations[c.Op]; ok {
		return run(s, serial, c)
	}
	return invalid("unknown operation")
}

// mergeRecords takes in what the leader has heard of and its copy lacks, as after a majority was lost.
// Gossip keys that wait are used from now on.
func (s *clusterState) mergeRecords(k coreRecords, now int64) {
	s.Removed = mergeRemovals(s.Removed, k.Removed)
	for i, r := range s.Removed {
		s.Removed[i].KeyFrom = cmp.Or(r.KeyFrom, now)
	}
	if k.Primary.epochOrZero() > s.Primary.epochOrZero() {
		s.Primary = k.Primary
	}
	if k.Config.epochOrZero() > s.Config.epochOrZero() {
		s.Config = k.Config
	}
}

// initCluster gives the cluster its id; the first one stays.
func (s *clusterState) initCluster(_ uint64, c command) commandResult {
	if c.ID == "" {
		return invalid("empty cluster id")
	}
	if s.ClusterID == "" {
		s.ClusterID = c.ID
	}
	return commandResult{Code: codeOK}
}

func (s *clusterState) records() coreRecords { return coreRecords{s.Removed, s.Primary, s.Config} }

// now is the group's time.
func (s *clusterState) now() state.Stamp { return state.StampOf(time.UnixMilli(s.Clock)) }

// grants returns the leases in force.
func (s *clusterState) grants() []*grant {
	return slices.DeleteFunc([]*grant{s.Lease, s.RepairLease}, func(g *grant) bool { return g == nil })
}

// grantByToken returns the lease in force that has the token, or nil.
func (s *clusterState) grantByToken(token uint64) *grant {
	for _, g := range s.grants() {
		if g.Token == token {
			return g
		}
	}
	return nil
}

// senderHoldsLease says whether c's node holds a lease in force by c's token.
func (s *clusterState) senderHoldsLease(c command) bool {
	g := s.grantByToken(c.Token)
	return g != nil && g.Holder == c.Node
}

// okResult answers with a copy of the lease.
func (g *grant) okResult() commandResult {
	return commandResult{Code: codeOK, Lease: new(g.LeaseInfo)}
}

// truncateText bounds a text that an operator or another node sent.
func truncateText(text string) string {
	if len(text) > maxTextBytes {
		return text[:maxTextBytes]
	}
	return text
}
