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
	noMilestone milestone = iota
	faultDetected
	faultConfirmed
	leaseGranted
	rowsRepaired // instead of the next three
	cloneStarted
	cloneTested
	cloneSwapped
	replicationResumed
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

// timeline tells the rebuild of one node, each milestone once and in order, also
// those that went by between two looks.
type timeline struct {
	node         string
	lastReported milestone
	reachedAt    map[milestone]time.Time
}

func newTimeline(node string) *timeline {
	return &timeline{node: node, reachedAt: map[milestone]time.Time{}}
}

// event is a milestone with its words.
type event struct {
	milestone milestone
	text      string
}

// advance returns what is new.
func (s *timeline) advance(now time.Time, snap snapshot) []event {
	var lines []event
	reached := s.latestMilestone(snap)
	for m := s.lastReported + 1; m <= reached; m++ {
		if m >= rowsRepaired && m < replicationResumed && (m == rowsRepaired) != isRepair(snap.record) {
			continue
		}
		s.reachedAt[m] = now
		lines = append(lines, event{m, s.describe(m, snap)})
	}
	s.lastReported = max(s.lastReported, reached)
	return lines
}

func isRepair(r *model.Record) bool { return r != nil && r.Method == model.MethodRepair }

// latestMilestone is the last milestone that a snapshot proves.
func (s *timeline) latestMilestone(snap snapshot) milestone {
	if snap.record != nil && snap.record.Outcome == model.Healed {
		return replicationResumed
	}
	if snap.self != nil && snap.self.Rebuild != nil {
		return max(leaseGranted, milestoneByStep[snap.self.Rebuild.Step])
	}
	if snap.lease != nil && snap.lease.Holder == s.node {
		return leaseGranted
	}
	if snap.plan == nil || !snap.plan.Diagnosis.Class.NeedsRebuild() {
		return noMilestone
	}
	if snap.plan.WouldAct {
		return faultConfirmed
	}
	return faultDetected
}

// milestoneByStep is what a rebuild in a step has behind it; in the steps that are not
// named it has the lease.
var milestoneByStep = map[state.Step]milestone{
	state.StepStage: cloneStarted, state.StepPrepare: cloneStarted, state.StepChown: cloneStarted, state.StepTestStart: cloneStarted,
	state.StepStop: cloneTested, state.StepSwap: cloneTested,
	state.StepStart: cloneSwapped, state.StepAttach: cloneSwapped, state.StepVerify: cloneSwapped,
}

func (s *timeline) describe(m milestone, snap snapshot) string {
	switch m {
	case faultDetected:
		if snap.plan == nil || !snap.plan.Diagnosis.Class.NeedsRebuild() { // it went by between two looks
			return s.node + " is broken"
		}
		d := snap.plan.Diagnosis
		return fmt.Sprintf("%s is broken (%s): %s", s.node, d.Reason, shorten(errorPreamble.ReplaceAllString(d.Detail, ""), 96))
	case faultConfirmed: // by which cure is not settled yet: a repair may turn into a copy
		return "the fault persists and all safety checks pass"
	case leaseGranted:
		return "the cluster grants " + s.node + " the rebuild lease (one node at a time)"
	case rowsRepaired:
		return "resilver restored the affected rows from " + snap.record.Repaired.From + "; no clone was needed"
	case cloneStarted:
		from := "a healthy node"
		if snap.self != nil && snap.self.Rebuild != nil {
			from = cmp.Or(snap.self.Rebuild.Donor, from)
		}
		return "resilver clones " + from + " into a staging directory; " + s.node + " keeps running"
	case cloneTested:
		return "a temporary mysqld started on the clone and has the expected GTIDs"
	case cloneSwapped:
		return "resilver swapped in the clone and kept the old datadir"
	case replicationResumed:
		return s.node + " replicates from the primary again"
	}
	return ""
}

// errorPreamble is what MySQL says before it comes to the point.
var errorPreamble = regexp.MustCompile(`^.*(?:end_log_pos \d+; |from binary log: ')`)

// minCloneEstimate is the size from which the server's estimate of a copy is one.
const minCloneEstimate = 1e6

// formatProgressBar draws the progress of a copy; empty where there is none to draw.
func formatProgressBar(p *state.Progress) string {
	if p == nil || p.Step != state.StepStage || p.BytesTotal < minCloneEstimate {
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
