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
	maxHistory   = 64
	maxScans     = 16 // of these
	maxSeen      = 64
	maxPauses    = 64
	maxTextBytes = 1024
)

// ledger is the document as this release reads it. Commands change it by apply alone, which is
// pure: no clock, no configuration, no I/O.
type ledger struct {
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
	// OpenFor is the rebuild for which the breaker was opened, as its lease was overdue.
	OpenFor  work            `json:"open_for,omitzero"`
	Accepted *model.Accepted `json:"accepted,omitempty"`
	History  []model.Record  `json:"history"` // newest first; the running one included
	model.Attempts
	Seen    []seen    `json:"seen"` // oldest first
	Removed []removal `json:"removed,omitempty"`
	Primary *primacy  `json:"primary,omitempty"`
	Config  *shared   `json:"config,omitempty"`
	// Failovers are the last ones, the newest first.
	Failovers []state.Switch `json:"failovers,omitempty"`
	// Founded is the command by which the group was formed anew, until no lease from
	// before can be in force.
	Founded uint64 `json:"founded,omitempty"`
}

// grant is the lease in force.
type grant struct {
	model.Holding
	Overdue bool `json:"overdue"` // critical for longer than critical_max
}

// work is a rebuild, under whatever lease.
type work struct {
	Node string `json:"node"`
	ID   string `json:"id"`
}

func (g *grant) work() work { return work{g.Holder, g.ID} }

// seen is the answer to a request, for when that is repeated.
type seen struct {
	Req    string `json:"req"`
	Answer answer `json:"answer"`
	Serial uint64 `json:"serial"`
}

func newLedger() *ledger {
	return &ledger{Attempts: model.Attempts{Nodes: map[string]model.NodeAttempts{}}}
}

// apply judges the command of that number.
func (s *ledger) apply(serial uint64, c command) answer {
	return s.once(serial, c, func() answer {
		s.shift(c.step, c.At)
		s.Clock, s.Skew = max(s.Clock, c.At), s.Skew+c.step
		s.recall(c.known, c.At)
		return s.run(serial, c)
	})
}

// once has a request judged the first time, and gives a repeat the same answer.
func (s *ledger) once(serial uint64, c command, judge func() answer) answer {
	if c.V != commandVersion {
		return invalid(fmt.Sprintf("unknown command version %d", c.V))
	}
	if c.Req == "" || len(c.Req) > maxReqSize {
		return invalid("bad request id")
	}
	if i := slices.IndexFunc(s.Seen, func(old seen) bool { return old.Req == c.Req }); i >= 0 {
		return s.Seen[i].Answer
	}
	a := judge()
	a.ClusterID = s.ClusterID
	s.Seen = append(s.Seen[max(0, len(s.Seen)+1-maxSeen):], seen{c.Req, a, serial})
	return a
}

func (s *ledger) run(serial uint64, c command) answer {
	if run, ok := operations[c.Op]; ok {
		return run(s, serial, c)
	}
	return invalid("unknown operation")
}

// recall takes in what the leader has heard of and its copy lacks, as after a majority was lost.
// Gossip keys that wait are used from now on.
func (s *ledger) recall(k records, now int64) {
	s.Removed = merged(s.Removed, k.Removed)
	for i, r := range s.Removed {
		s.Removed[i].KeyFrom = cmp.Or(r.KeyFrom, now)
	}
	if k.Primary.place() > s.Primary.place() {
		s.Primary = k.Primary
	}
	if k.Config.place() > s.Config.place() {
		s.Config = k.Config
	}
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

func (s *ledger) records() records { return records{s.Removed, s.Primary, s.Config} }

// stamp is the group's time.
func (s *ledger) stamp() state.Stamp { return state.StampOf(time.UnixMilli(s.Clock)) }

// holds says whether c's node holds the lease in force by c's token.
func (s *ledger) holds(c command) bool {
	return s.Lease != nil && c.Token != 0 && s.Lease.Token == c.Token && s.Lease.Holder == c.Node
}

// granted answers with a copy of the lease in force.
func (s *ledger) granted() answer {
	return answer{Code: codeOK, Lease: new(s.Lease.Holding)}
}

// cut bounds a text that an operator or another node sent.
func cut(text string) string {
	if len(text) > maxTextBytes {
		return text[:maxTextBytes]
	}
	return text
}
