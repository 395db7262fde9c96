package gossip

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"sync"
	"time"

	"resilver/watchdog/state"
)

const (
	// maxReports bounds the map against senders gone mad.
	maxReports = 512
	// forgetAfter is when a node that is not heard of any more is dropped.
	forgetAfter = 24 * time.Hour
)

// reportMessage is one node's report on its way, with what orders it among others of
// the node: first the life of the sidecar, then the report's number in it.
type reportMessage struct {
	Incarnation int64        `json:"l"` // grows with each start of the node's sidecar
	InstanceID  uint64       `json:"o"` // drawn at each start: tells two sidecars of one name apart
	AgeMS       int64        `json:"a"` // how old the report was when it was sent, in milliseconds
	Report      state.Report `json:"r"`
}

func (s *reportMessage) isNewerThan(than *reportMessage) bool {
	if s.Incarnation != than.Incarnation {
		return s.Incarnation > than.Incarnation
	}
	return s.Report.Seq > than.Report.Seq
}

// receivedReport is a report that has arrived, and when it was made by the clock here.
type receivedReport struct {
	reportMessage
	createdAt time.Time
}

// reportStore are the newest report of each node.
type reportStore struct {
	self             string
	instanceID       uint64
	maxBroadcastSize int // largest broadcast, in bytes

	mu                sync.Mutex
	incarnation       int64
	seq               uint64
	incarnationRaised bool // the life has been raised over one of ours from before
	byNode            map[string]receivedReport
	ownReport         state.Report // this node's last report, nothing left out
	lastBroadcast     state.Report // the last one that was broadcast, without number and time
	lastBroadcastAt   time.Time
}

// rebroadcastInterval is how often a report is broadcast that says nothing new. It has
// to be well within the time for which a report is fresh.
const rebroadcastInterval = 2500 * time.Millisecond

func newReportStore(self string, limit int) *reportStore {
	return &reportStore{self: self, instanceID: rand.Uint64(), maxBroadcastSize: limit, incarnation: time.Now().UnixNano(),
		byNode: map[string]receivedReport{}}
}

// publish takes this node's report and returns what to broadcast; nil where
// it does not fit into a packet and only full exchanges can carry it.
func (r *reportStore) publish(rep state.Report) ([]byte, error) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.seq++
	rep.Node, rep.Seq = r.self, r.seq
	if rep.Time.IsZero() {
		rep.Time = state.StampOf(now)
	}
	r.ownReport = rep
	s, others := reportMessage{Incarnation: r.incarnation, InstanceID: r.instanceID}, false
	for node, h := range r.byNode { // whose sidecars may have no words for its conditions
		others = others || node != r.self && !h.Report.SameConditionTable()
	}
	var b []byte
	for s.Report = range rep.Variants(others) {
		var err error
		if b, err = json.Marshal(s); err != nil {
			return nil, fmt.Errorf("encode a report: %w", err)
		}
		if len(b) <= r.maxBroadcastSize {
			break
		}
	}
	r.byNode[r.self] = receivedReport{reportMessage: s, createdAt: now}
	if len(b) > r.maxBroadcastSize {
		return nil, nil
	}
	return b, nil
}

// suppressRepeat says that a report of this node tells nothing new so soon after the
// last broadcast that it may be left out.
func (r *reportStore) suppressRepeat(rep state.Report, now time.Time) bool {
	rep.Node, rep.Seq, rep.Time, rep.UptimeSeconds, rep.WritableSeconds = "", 0, state.Stamp{}, 0, 0 // which only go on
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.lastBroadcastAt) < rebroadcastInterval && reflect.DeepEqual(rep, r.lastBroadcast) {
		return true
	}
	r.lastBroadcast, r.lastBroadcastAt = rep, now
	return false
}

// mergeResult on a report that arrived.
type mergeResult int

const (
	reportIgnored      mergeResult = iota // nothing new
	reportAccepted                        // newer than what was known: to be passed on
	reportNameConflict                    // another living sidecar speaks in this node's name
)

// merge judges a report that arrived.
func (r *reportStore) merge(s reportMessage, now time.Time) mergeResult {
	if s.Report.Node == "" {
		return reportIgnored
	}
	age := time.Duration(min(max(s.AgeMS, 0), forgetAfter.Milliseconds())) * time.Millisecond
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.Report.Node == r.self {
		return r.mergeOwn(s)
	}
	have, ok := r.byNode[s.Report.Node]
	if ok && !s.isNewerThan(&have.reportMessage) || !ok && (len(r.byNode) >= maxReports || age >= forgetAfter) {
		return reportIgnored
	}
	r.byNode[s.Report.Node] = receivedReport{reportMessage: s, createdAt: now.Add(-age)}
	return reportAccepted
}

// mergeOwn meets a report in this node's own name. One of an earlier life,
// started when the clock stood later, would outlive ours: the life is raised
// above it, once. That silences the dead; who is still ahead after that lives.
func (r *reportStore) mergeOwn(s reportMessage) mergeResult {
	if s.InstanceID == r.instanceID || s.Incarnation < r.incarnation {
		return reportIgnored
	}
	r.incarnation = s.Incarnation + 1
	if r.incarnationRaised {
		return reportNameConflict
	}
	r.incarnationRaised = true
	return reportIgnored
}

// encode is a report that arrived in a form to be passed on.
func (s *reportMessage) encode() ([]byte, error) { return json.Marshal(s) }

// encodeAll are the reports known, with their present ages, for a full exchange.
func (r *reportStore) encodeAll(now time.Time) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := make([]reportMessage, 0, len(r.byNode))
	for node, h := range r.byNode {
		age := elapsed(h.createdAt, now)
		if age >= forgetAfter {
			delete(r.byNode, node)
			continue
		}
		h.AgeMS = age.Milliseconds()
		out = append(out, h.reportMessage)
	}
	return json.Marshal(out)
}

// forEach calls f with every report known and its age, this node's whole.
func (r *reportStore) forEach(now time.Time, f func(rep state.Report, age time.Duration)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for node, h := range r.byNode {
		if node == r.self {
			h.Report = r.ownReport
		}
		f(h.Report, max(0, elapsed(h.createdAt, now)))
	}
}

// elapsed is the time from t to now by whichever of the two clocks says more:
// the monotonic clock stands still while a machine is suspended.
func elapsed(t, now time.Time) time.Duration {
	return max(now.Sub(t), now.Round(0).Sub(t.Round(0)))
}
