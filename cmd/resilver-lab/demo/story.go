package demo

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// milestone is one line of the story of a rebuild.
type milestone int

const (
	untold milestone = iota
	noticed
	confirmed
	leased
	repaired // instead of the next three
	copying
	rehearsed
	swapped
	replicating
)

func (m milestone) String() string {
	return []string{"", "detected", "confirmed", "lease", "repaired", "cloning", "tested", "swapped", "replicating"}[m]
}

// snapshot is what a node's sidecar says at one moment; a part that could not
// be had is nil.
type snapshot struct {
	self   *admin.NodeStatus
	lease  *model.LeaseInfo
	plan   *admin.Plan
	record *model.Record // of the rebuild that the story is about
}

// story tells the rebuild of one node, each milestone once and in order, also
// those that went by between two looks.
type story struct {
	node string
	told milestone
	at   map[milestone]time.Time
}

func newStory(node string) *story { return &story{node: node, at: map[milestone]time.Time{}} }

// line is a milestone with its words.
type line struct {
	what milestone
	text string
}

// tell returns what is new.
func (s *story) tell(now time.Time, snap snapshot) []line {
	var lines []line
	reached := s.reached(snap)
	for m := s.told + 1; m <= reached; m++ {
		if m >= repaired && m < replicating && (m == repaired) != isRepair(snap.record) {
			continue
		}
		s.at[m] = now
		lines = append(lines, line{m, s.words(m, snap)})
	}
	s.told = max(s.told, reached)
	return lines
}

func isRepair(r *model.Record) bool { return r != nil && r.Method == model.MethodRepair }

// reached is the last milestone that a snapshot proves.
func (s *story) reached(snap snapshot) milestone {
	if snap.record != nil && snap.record.Outcome == model.Healed {
		return replicating
	}
	if snap.self != nil && snap.self.Rebuild != nil {
		return max(leased, behind[snap.self.Rebuild.Step])
	}
	if snap.lease != nil && snap.lease.Holder == s.node {
		return leased
	}
	if snap.plan == nil || !snap.plan.Diagnosis.Class.NeedsRebuild() {
		return untold
	}
	if snap.plan.WouldAct {
		return confirmed
	}
	return noticed
}

// behind is what a rebuild in a step has behind it; in the steps that are not
// named it has the lease.
var behind = map[state.Step]milestone{
	state.StepStage: copying, state.StepPrepare: copying, state.StepChown: copying, state.StepTestStart: copying,
	state.StepStop: rehearsed, state.StepSwap: rehearsed,
	state.StepStart: swapped, state.StepAttach: swapped, state.StepVerify: swapped,
}

func (s *story) words(m milestone, snap snapshot) string {
	switch m {
	case noticed:
		if snap.plan == nil || !snap.plan.Diagnosis.Class.NeedsRebuild() { // it went by between two looks
			return s.node + " is broken"
		}
		d := snap.plan.Diagnosis
		return fmt.Sprintf("%s is broken (%s): %s", s.node, d.Reason, shorten(preamble.ReplaceAllString(d.Detail, ""), 96))
	case confirmed: // by which cure is not settled yet: a repair may turn into a copy
		return "the fault persists and all safety checks pass"
	case leased:
		return "the cluster grants " + s.node + " the rebuild lease (one node at a time)"
	case repaired:
		return "resilver restored the affected rows from " + snap.record.Repaired.From + "; no clone was needed"
	case copying:
		from := "a healthy node"
		if snap.self != nil && snap.self.Rebuild != nil {
			from = cmp.Or(snap.self.Rebuild.Donor, from)
		}
		return "resilver clones " + from + " into a staging directory; " + s.node + " keeps running"
	case rehearsed:
		return "a temporary mysqld started on the clone and has the expected GTIDs"
	case swapped:
		return "resilver swapped in the clone and kept the old datadir"
	case replicating:
		return s.node + " replicates from the primary again"
	}
	return ""
}

// preamble is what MySQL says before it comes to the point.
var preamble = regexp.MustCompile(`^.*(?:end_log_pos \d+; |from binary log: ')`)

// leastTotal is the size from which the server's estimate of a copy is one.
const leastTotal = 1e6

// bar draws the progress of a copy; empty where there is none to draw.
func bar(p *state.Progress) string {
	if p == nil || p.Step != state.StepStage || p.BytesTotal < leastTotal {
		return ""
	}
	const width = 24
	share := min(1, float64(p.Bytes)/float64(p.BytesTotal))
	full := int(share * width)
	text := fmt.Sprintf("[%s%s] %3.0f%%  %.0f of about %.0f MB", strings.Repeat("#", full), strings.Repeat(".", width-full),
		share*100, megabytes(p.Bytes), megabytes(p.BytesTotal))
	if p.Rate > 0 {
		text += fmt.Sprintf("  %.0f MB/s", p.Rate/1e6)
	}
	if p.ETASeconds != nil {
		text += fmt.Sprintf("  %.0f s left", *p.ETASeconds)
	}
	return text
}

func megabytes(n int64) float64 { return float64(n) / 1e6 }

func shorten(text string, n int) string {
	if len(text) <= n {
		return text
	}
	return text[:max(0, strings.LastIndexByte(text[:n], ' '))] + " ..."
}
