package lease

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog"
	"resilver/watchdog/state"
)

// Bounds of what the machine keeps.
const (
	maxHistory   = 64
	maxScans     = 16 // of these
	maxSeen      = 64
	maxPauses    = 64
	maxTextBytes = 1024
)

// snapshotVersion is the version of the state's JSON form.
const snapshotVersion = 1

// ledger is the machine: everything the cluster agrees on. It changes by apply
// alone, which is pure: no clock, no configuration, no I/O.
type ledger struct {
	Version   int              `json:"version"`
	ClusterID string           `json:"cluster_id"`
	LastToken uint64           `json:"last_token"`
	Clock     int64            `json:"clock"`          // largest At seen since the last step, in milliseconds
	Skew      *int64           `json:"skew,omitempty"` // of the last command that had one
	Lease     *grant           `json:"lease"`
	Pauses    []watchdog.Pause `json:"pauses"`
	Breaker   watchdog.Breaker `json:"breaker"`
	// OpenFor is the rebuild for which the breaker was opened, as its lease was overdue.
	OpenFor work `json:"open_for,omitzero"`
	// Accepted decides nothing here: copies of an older release do without it.
	Accepted *watchdog.Accepted `json:"accepted,omitempty"`
	History  []watchdog.Record  `json:"history"` // newest first; the running one included
	watchdog.Attempts
	Seen    []seen    `json:"seen"` // oldest first
	Edition int       `json:"edition,omitempty"`
	Removed []removal `json:"removed,omitempty"`
	Primary *primacy  `json:"primary,omitempty"`
	Config  *shared   `json:"config,omitempty"`
	// Founded is where the log says that the group was formed anew, until no lease from
	// before can be in force.
	Founded uint64 `json:"founded,omitempty"`
}

// grant is the lease in force.
type grant struct {
	watchdog.Holding
	Overdue bool `json:"overdue"` // critical for longer than critical_max
}

// work is a rebuild, under whatever lease.
type work struct {
	Node string `json:"node"`
	ID   string `json:"id"`
}

func (g *grant) work() work { return work{g.Holder, g.ID} }

type seen struct {
	Req    string `json:"req"`
	Answer answer `json:"answer"`
}

func newState() *ledger {
	return &ledger{Version: snapshotVersion, Attempts: watchdog.Attempts{Nodes: map[string]watchdog.NodeAttempts{}}}
}

// apply runs one committed command. index is its place in the raft log.
func (s *ledger) apply(index uint64, c command) answer {
	if c.V != commandVersion {
		return invalid(fmt.Sprintf("unknown command version %d", c.V))
	}
	if c.Req == "" || len(c.Req) > maxReqSize {
		return invalid("bad request id")
	}
	for _, old := range s.Seen {
		if old.Req == c.Req {
			return old.Answer
		}
	}
	s.advance(c)
	a := invalid("unknown operation")
	if run, ok := operations[c.Op]; ok {
		a = run(s, index, c)
	}
	a.ClusterID = s.ClusterID
	s.Seen = append(s.Seen, seen{c.Req, a})
	if n := len(s.Seen) - maxSeen; n > 0 {
		s.Seen = slices.Delete(s.Seen, 0, n)
	}
	return a
}

// init gives the cluster its id; the first one stays.
func (s *ledger) init(_ uint64, c command) answer {
	if c.ID == "" {
		return invalid("empty cluster id")
	}
	if s.ClusterID == "" {
		s.ClusterID = c.ID
	}
	return answer{Code: codeOK}
}

// stamp is the machine's time.
func (s *ledger) stamp() state.Stamp { return state.StampOf(time.UnixMilli(s.Clock)) }

// holds says whether c's node holds the lease in force by c's token.
func (s *ledger) holds(c command) bool {
	return s.Lease != nil && c.Token != 0 && s.Lease.Token == c.Token && s.Lease.Holder == c.Node
}

// granted answers with a copy of the lease in force.
func (s *ledger) granted() answer {
	return answer{Code: codeOK, Lease: new(s.Lease.Holding)}
}

func (s *ledger) encode() ([]byte, error) { return json.Marshal(s) }

// decodeState reads a snapshot, and refuses one it does not understand.
func decodeState(b []byte) (*ledger, error) {
	s := &ledger{}
	if err := json.Unmarshal(b, s); err != nil {
		return nil, fmt.Errorf("read lease snapshot: %w", err)
	}
	if s.Version != snapshotVersion {
		return nil, fmt.Errorf("read lease snapshot: version %d, this build reads %d", s.Version, snapshotVersion)
	}
	if s.Nodes == nil {
		s.Nodes = map[string]watchdog.NodeAttempts{}
	}
	s.translate()
	return s, nil
}

// translate finds what earlier releases have kept in their sentences alone.
func (s *ledger) translate() {
	for i, r := range s.History { // which has the rebuild under way, too
		if w := (work{r.Node, r.ID}); s.Breaker.Reason == w.overdue() {
			s.OpenFor = w
		}
		s.History[i].Expired = r.Expired || r.Outcome == watchdog.Cancelled && r.Error == lost
	}
}

// cut bounds a text that an operator or another node sent.
func cut(text string) string {
	if len(text) > maxTextBytes {
		return text[:maxTextBytes]
	}
	return text
}
