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

// milestone is a stage in the healing of a replica. The demo prints one line for each.
type milestone int

const (
	noMilestone milestone = iota
	faultDetected
	faultConfirmed
	leaseGranted
	rowsRepaired // a repair has this milestone instead of the next three
	cloneStarted
	cloneTested
	cloneSwapped
	replicationResumed
)

func (m milestone) String() string {
	return []string{"", "detected", "confirmed", "lease", "repaired", "cloning", "tested", "swapped", "replicating"}[m]
}

// appliesTo reports whether the milestone is part of the healing method in record. Without a record, it assumes a clone.
func (m milestone) appliesTo(record *model.Record) bool {
	switch m {
	case rowsRepaired:
		return isRepair(record)
	case cloneStarted, cloneTested, cloneSwapped:
		return !isRepair(record)
	default:
		return true
	}
}

func isRepair(record *model.Record) bool { return record != nil && record.Method == model.MethodRepair }

// snapshot is what a node's sidecar reports at one moment. A field is nil if it was unavailable.
type snapshot struct {
	self   *admin.NodeStatus
	lease  *model.LeaseInfo
	plan   *admin.Plan
	record *model.Record // the history record of the repair or rebuild that the demo is watching
}

// timeline turns the snapshots of one node into events. It reports each milestone once and in order, including those
// that the node passed between two snapshots.
type timeline struct {
	node         string
	lastReported milestone
	reachedAt    map[milestone]time.Time
}

func newTimeline(node string) *timeline {
	return &timeline{node: node, reachedAt: map[milestone]time.Time{}}
}

// event is a milestone with its description.
type event struct {
	milestone milestone
	text      string
}

// advance returns an event for each milestone that the node has reached since the previous snapshot.
func (t *timeline) advance(now time.Time, snap snapshot) []event {
	latest := t.latestMilestone(snap)

	var events []event
	for m := t.lastReported + 1; m <= latest; m++ {
		if m.appliesTo(snap.record) {
			t.reachedAt[m] = now
			events = append(events, event{m, t.describe(m, snap)})
		}
	}

	t.lastReported = max(t.lastReported, latest)
	return events
}

// latestMilestone returns the last milestone that the node has certainly reached, according to the snapshot.
func (t *timeline) latestMilestone(snap snapshot) milestone {
	if snap.record != nil && snap.record.Outcome == model.Healed {
		return replicationResumed
	}
	if snap.self != nil && snap.self.Rebuild != nil {
		return max(leaseGranted, milestoneByStep[snap.self.Rebuild.Step])
	}
	if snap.lease != nil && snap.lease.Holder == t.node {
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

// milestoneByStep maps a rebuild's current step to the last milestone that it has reached. All other steps imply only
// leaseGranted.
var milestoneByStep = map[state.Step]milestone{
	state.StepStage:     cloneStarted,
	state.StepPrepare:   cloneStarted,
	state.StepChown:     cloneStarted,
	state.StepTestStart: cloneStarted,
	state.StepStop:      cloneTested,
	state.StepSwap:      cloneTested,
	state.StepStart:     cloneSwapped,
	state.StepAttach:    cloneSwapped,
	state.StepVerify:    cloneSwapped,
}

// describe returns the sentence that the demo prints for a milestone.
func (t *timeline) describe(m milestone, snap snapshot) string {
	switch m {
	case faultDetected:
		if snap.plan == nil || !snap.plan.Diagnosis.Class.NeedsRebuild() {
			return t.node + " is broken" // no snapshot caught the diagnosis
		}
		diagnosis := snap.plan.Diagnosis
		detail := shorten(errorPreamble.ReplaceAllString(diagnosis.Detail, ""), 96)
		return fmt.Sprintf("%s is broken (%s): %s", t.node, diagnosis.Reason, detail)
	case faultConfirmed:
		// The sentence names no method, because a repair may still turn into a full rebuild.
		return "the fault persists and all safety checks pass"
	case leaseGranted:
		return "the cluster grants " + t.node + " the rebuild lease (one node at a time)"
	case rowsRepaired:
		return "resilver restored the affected rows from " + snap.record.Repaired.From + "; no clone was needed"
	case cloneStarted:
		donor := "a healthy node"
		if snap.self != nil && snap.self.Rebuild != nil {
			donor = cmp.Or(snap.self.Rebuild.Donor, donor)
		}
		return "resilver clones " + donor + " into a staging directory; " + t.node + " keeps running"
	case cloneTested:
		return "a temporary mysqld started on the clone and has the expected GTIDs"
	case cloneSwapped:
		return "resilver swapped in the clone and kept the old datadir"
	case replicationResumed:
		return t.node + " replicates from the primary again"
	}
	return ""
}

// errorPreamble matches the beginning of a MySQL replication error, up to the actual cause.
var errorPreamble = regexp.MustCompile(`^.*(?:end_log_pos \d+; |from binary log: ')`)

// minCloneEstimate is the smallest total size, in bytes, that is a real estimate of a clone by the server.
const minCloneEstimate = 1e6

// formatProgressBar formats the progress of a clone. It returns "" if no clone is running, or if its size is unknown.
func formatProgressBar(progress *state.Progress) string {
	if progress == nil || progress.Step != state.StepStage || progress.BytesTotal < minCloneEstimate {
		return ""
	}

	const width = 24
	fraction := min(1, float64(progress.Bytes)/float64(progress.BytesTotal))
	filled := int(fraction * width)
	text := fmt.Sprintf("[%s%s] %3.0f%%  %.0f of about %.0f MB", strings.Repeat("#", filled), strings.Repeat(".", width-filled),
		fraction*100, megabytes(progress.Bytes), megabytes(progress.BytesTotal))

	if progress.Rate > 0 {
		text += fmt.Sprintf("  %.0f MB/s", progress.Rate/1e6)
	}
	if progress.ETASeconds != nil {
		text += fmt.Sprintf("  %.0f s left", *progress.ETASeconds)
	}
	return text
}

func megabytes(bytes int64) float64 { return float64(bytes) / 1e6 }

// shorten truncates text at the last space within maxLen bytes, and appends an ellipsis. Shorter text is unchanged.
func shorten(text string, maxLen int) string {
	if len(text) <= maxLen {
		return text
	}
	return text[:max(0, strings.LastIndexByte(text[:maxLen], ' '))] + " ..."
}
