package gossip

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/state"
)

const (
	// maxReports limits the number of stored reports, in case a faulty sender invents node names.
	maxReports = 512
	// forgetAfter is the age at which a node's last report is dropped.
	forgetAfter = 24 * time.Hour
	// rebroadcastInterval is how often an unchanged report is broadcast. It must be well below the age up to which a
	// report counts as fresh.
	rebroadcastInterval = 2500 * time.Millisecond
)

// reportMessage is the wire form of a node's report. The reports of one node are ordered by Incarnation, and then by
// Report.Seq.
type reportMessage struct {
	Incarnation int64        `json:"l"` // increases with each start of the node's sidecar
	InstanceID  uint64       `json:"o"` // random for each start; distinguishes two sidecars with the same name
	AgeMS       int64        `json:"a"` // the report's age when it was sent, in milliseconds
	Report      state.Report `json:"r"`
	Seen        seenMembers  `json:"s,omitempty"`
}

func (m *reportMessage) isNewerThan(other *reportMessage) bool {
	if m.Incarnation != other.Incarnation {
		return m.Incarnation > other.Incarnation
	}
	return m.Report.Seq > other.Report.Seq
}

func (m *reportMessage) encode() ([]byte, error) { return json.Marshal(m) }

// receivedReport is an entry of the reportStore.
type receivedReport struct {
	reportMessage
	createdAt time.Time // when the node created the report, according to the local clock
	heardRun  state.HeardRun
}

// reportStore holds the newest report of each node.
type reportStore struct {
	self             string // this node's name
	instanceID       uint64
	maxBroadcastSize int // in bytes

	mu                sync.Mutex
	incarnation       int64
	seq               uint64
	incarnationRaised bool        // see mergeOwn
	seen              seenMembers // by this node
	byNode            map[string]receivedReport
	ownReport         state.Report // this node's last report in full; the one in byNode may be shortened
	lastBroadcast     state.Report // without the fields that change in every report
	lastBroadcastAt   time.Time
}

func newReportStore(self string, maxBroadcastSize int) *reportStore {
	return &reportStore{
		self:             self,
		instanceID:       rand.Uint64(),
		maxBroadcastSize: maxBroadcastSize,
		incarnation:      time.Now().UnixNano(),
		byNode:           map[string]receivedReport{},
	}
}

// publish stores this node's report, and returns it encoded for a broadcast. If the report is too large, details are
// left out until it fits. If even its shortest form does not fit, the result is nil, and the report reaches other
// members only in memberlist's full state exchanges over TCP.
func (s *reportStore) publish(report state.Report) ([]byte, error) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()

	s.seq++
	report.Node = s.self
	report.Seq = s.seq
	if report.Time.IsZero() {
		report.Time = state.StampOf(now)
	}
	s.ownReport = report

	msg := reportMessage{Incarnation: s.incarnation, InstanceID: s.instanceID, Seen: s.seen}
	var encoded []byte
	for variant := range report.Variants(s.anyConditionTableDiffers()) {
		msg.Report = variant

		var err error
		encoded, err = json.Marshal(msg)
		if err != nil {
			return nil, fmt.Errorf("encode a report: %w", err)
		}
		if len(encoded) <= s.maxBroadcastSize {
			break
		}
	}

	s.byNode[s.self] = receivedReport{reportMessage: msg, createdAt: now, heardRun: s.byNode[s.self].heardRun.Next(report.RunID, now)}
	if len(encoded) > s.maxBroadcastSize {
		return nil, nil
	}
	return encoded, nil
}

// setSeen stores the members that this node sees, for its next reports. After a change, the next one is broadcast even
// if it is otherwise a repeat.
func (s *reportStore) setSeen(seen seenMembers) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !slices.Equal(s.seen, seen) {
		s.seen = seen
		s.lastBroadcastAt = time.Time{}
	}
}

// seenBy returns the members that node sees, and whether it has reported that within maxSeenAge.
func (s *reportStore) seenBy(node string, now time.Time) (seen seenMembers, isRecent bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	stored, known := s.byNode[node]
	return stored.Seen, known && elapsed(stored.createdAt, now) < maxSeenAge
}

// anyConditionTableDiffers reports whether any other sidecar has a different condition table than this one. That table
// holds the message for each problem (condition) that a health report can name. A sidecar with a different table may
// lack the messages for this node's problems, so reports must then include them as text. The caller holds s.mu.
func (s *reportStore) anyConditionTableDiffers() bool {
	for node, stored := range s.byNode {
		if node != s.self && !stored.Report.SameConditionTable() {
			return true
		}
	}
	return false
}

// isRecentRepeat reports whether this node has broadcast the same report within rebroadcastInterval. If not, it records
// that the report is broadcast now.
func (s *reportStore) isRecentRepeat(report state.Report, now time.Time) bool {
	// Ignore the node's name, and the counters and times that advance with every report.
	report.Node = ""
	report.Seq = 0
	report.Time = state.Stamp{}
	report.UptimeSeconds = 0
	report.WritableSeconds = 0

	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.lastBroadcastAt) < rebroadcastInterval && reflect.DeepEqual(report, s.lastBroadcast) {
		return true
	}
	s.lastBroadcast = report
	s.lastBroadcastAt = now
	return false
}

// mergeResult is the outcome of merging a received report.
type mergeResult int

const (
	reportIgnored      mergeResult = iota // the report has nothing new
	reportAccepted                        // the report is newer than the stored one, and should be forwarded
	reportNameConflict                    // another running sidecar uses this node's name
)

// merge stores a received report if it is newer than the stored report of the same node. The first report of a node is
// ignored if it is too old or the store is full. A report that bears this node's name is never stored, and is only
// checked for a name conflict.
func (s *reportStore) merge(msg reportMessage, now time.Time) mergeResult {
	node := msg.Report.Node
	if node == "" {
		return reportIgnored
	}
	age := time.Duration(min(max(msg.AgeMS, 0), forgetAfter.Milliseconds())) * time.Millisecond

	s.mu.Lock()
	defer s.mu.Unlock()
	if node == s.self {
		return s.mergeOwn(msg)
	}

	stored, known := s.byNode[node]
	if known && !msg.isNewerThan(&stored.reportMessage) {
		return reportIgnored
	}
	if !known && (len(s.byNode) >= maxReports || age >= forgetAfter) {
		return reportIgnored
	}
	s.byNode[node] = receivedReport{reportMessage: msg, createdAt: now.Add(-age), heardRun: stored.heardRun.Next(msg.Report.RunID, now)}
	return reportAccepted
}

// mergeOwn handles a received report that bears this node's name. It never stores the report. Among the reports of one
// node, those with the highest incarnation number win. If another process sent this report, and its number is at least
// s.incarnation, mergeOwn raises s.incarnation above it. The caller holds s.mu.
//
// The incarnation begins as the sidecar's start time. If the clock was set back before a restart, the last report of
// the previous sidecar process would therefore override all new ones. That process is dead and cannot raise its
// incarnation in turn. So having to raise it a second time means that another running sidecar has the same name, and
// the result is then reportNameConflict.
func (s *reportStore) mergeOwn(msg reportMessage) mergeResult {
	if msg.InstanceID == s.instanceID || msg.Incarnation < s.incarnation {
		return reportIgnored
	}

	s.incarnation = msg.Incarnation + 1
	if s.incarnationRaised {
		return reportNameConflict
	}
	s.incarnationRaised = true
	return reportIgnored
}

// encodeAll encodes all reports with their current ages, for a full state exchange. It also deletes the reports that
// are older than forgetAfter.
func (s *reportStore) encodeAll(now time.Time) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	messages := make([]reportMessage, 0, len(s.byNode))
	for node, stored := range s.byNode {
		age := elapsed(stored.createdAt, now)
		if age >= forgetAfter {
			delete(s.byNode, node)
			continue
		}
		stored.AgeMS = age.Milliseconds()
		messages = append(messages, stored.reportMessage)
	}
	return json.Marshal(messages)
}

// forEach calls visit with each report, its age and its node's latest run. This node's report is passed in full, not as it was broadcast.
func (s *reportStore) forEach(now time.Time, visit func(report state.Report, age time.Duration, run state.HeardRun)) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for node, stored := range s.byNode {
		if node == s.self {
			stored.Report = s.ownReport
		}
		visit(stored.Report, max(0, elapsed(stored.createdAt, now)), stored.heardRun)
	}
}

// elapsed returns the time from start to now by the monotonic clock or the wall clock, whichever gives more. The
// monotonic clock stops while the machine is suspended.
func elapsed(start, now time.Time) time.Duration {
	return max(now.Sub(start), now.Round(0).Sub(start.Round(0)))
}
