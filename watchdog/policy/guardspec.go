package policy

import (
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// GuardSpec is the static definition of a guard.
type GuardSpec struct {
	ID              string
	For             []state.Kind // the kinds of operation that have it
	Want            string       // the expected value; a decision that knows the actual limit shows that instead
	Overridable     bool         // an operator may override a failure
	SkippedIfManual bool         // a manual rebuild passes without an override
	Cheap           bool         // needs only gossip and Raft; no server is queried while it fails
	CheckedAt       GuardStage   // the stages that evaluate it
	InvalidatesCopy bool         // a failure makes a finished clone useless
	OnlyForCopy     bool         // only a clone needs it: disk space, a complete donor, a swappable datadir
	AboutState      bool         // it fails on a pause, a role or the health of a node, all of which the status shows
	Clears          resolution   // how a failure ends
	PassesIf        string       // the pass condition, for the manual
	Hint            string       // how to fix a failure, for the manual; the override command is added automatically
}

// AppliesTo reports whether an operation of this kind has the guard. A guard without a row applies to all.
func (s GuardSpec) AppliesTo(kind state.Kind) bool {
	return s.For == nil || slices.Contains(s.For, kind)
}

// GuardStage is a bit set of the points in a rebuild at which a guard is evaluated.
type GuardStage uint8

// The stages, in chronological order.
const (
	AtPlan        GuardStage = 1 << iota // before the lease is requested
	AtPreflight                          // in the preflight step
	AtResume                             // before the lease is requested again for a pending clone
	BeforeOffline                        // before the server goes offline, possibly hours after preflight
	AfterOffline                         // once nothing can change on the server

	atStart = AtPlan | AtPreflight
)

// String lists the stages of a rebuild that are set in the bit mask s, by their names in the manual.
func (s GuardStage) String() string {
	var names []string
	for i, name := range []string{"plan", "lease", "after a wait", "before going offline", "offline"} {
		if s&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

// resolution says how a guard's failure ends.
type resolution int

const (
	byOperator    resolution = iota // someone has to act
	sometimesSoon                   // some causes clear soon, others need an operator
	soon                            // clears automatically and is worth waiting for
	withinSeconds                   // compares GTID sets that are advancing on other nodes
	onSchedule                      // clears automatically at a known time
)

// SpecOf returns the definition of the guard (safety check) with this id. An unknown id gets an empty definition, which
// cannot be overridden.
func SpecOf(id string) GuardSpec {
	for _, spec := range guardTable {
		if spec.ID == id {
			return spec
		}
	}
	return GuardSpec{ID: id}
}

func idsWhere(match func(GuardSpec) bool) []string {
	var ids []string
	for _, spec := range guardTable {
		if match(spec) {
			ids = append(ids, spec.ID)
		}
	}
	return ids
}

// GuardIDs returns the ids of all guards.
func GuardIDs() []string { return idsWhere(func(GuardSpec) bool { return true }) }

// OverridableGuardIDs returns the ids of the guards that an operator may override.
func OverridableGuardIDs() []string {
	return idsWhere(func(spec GuardSpec) bool { return spec.Overridable })
}

// InvalidatingGuard returns the first guard whose failure makes a finished clone useless, or nil. An inconclusive
// guard never discards a clone.
func InvalidatingGuard(guards []model.Guard) *model.Guard {
	for i, guard := range guards {
		if guard.Verdict == model.Fail && SpecOf(guard.ID).InvalidatesCopy {
			return &guards[i]
		}
	}
	return nil
}

// GuardRetryTimeout is how long a job retries a guard that is inconclusive or may clear soon.
const GuardRetryTimeout = 30 * time.Second

// RetryTimeout returns for how long a running rebuild retries a safety check that does not pass. It is 0 if waiting
// would not help.
func RetryTimeout(g model.Guard) time.Duration {
	switch {
	case WorthWaiting(g):
		return GuardRetryTimeout
	case SpecOf(g.ID).Clears == withinSeconds:
		return 5 * time.Second
	}
	return 0
}

// WorthWaiting reports whether a failed or inconclusive safety check may pass soon without an operator's help.
func WorthWaiting(g model.Guard) bool {
	clears := SpecOf(g.ID).Clears
	return g.Verdict == model.Unknown || clears == sometimesSoon || clears == soon
}

// ClearsAutomatically reports whether a guard has failed for a reason that needs no operator.
func ClearsAutomatically(g model.Guard) bool {
	clears := SpecOf(g.ID).Clears
	return g.Verdict == model.Fail && (clears == soon || clears == onSchedule)
}

// GuardDoc is a guard's row in the manual.
type GuardDoc struct {
	ID          string
	For         []state.Kind
	PassesWhen  string
	Hint        string
	Overridable bool
	Stages      GuardStage
}

// GuardDocs returns the documentation of each safety check for the manual, in the order in which `resilver plan` shows
// the checks.
func GuardDocs() []GuardDoc {
	var docs []GuardDoc
	for _, spec := range guardTable {
		docs = append(docs, GuardDoc{
			ID:          spec.ID,
			For:         spec.For,
			PassesWhen:  spec.PassesIf,
			Hint:        withNode(spec.Hint, model.AffectedNode),
			Overridable: spec.Overridable,
			Stages:      spec.CheckedAt,
		})
	}

	return docs
}
