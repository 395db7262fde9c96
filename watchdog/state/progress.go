package state

import "slices"

// Step is one of the twelve of a rebuild.
type Step string

// The twelve steps, in order.
const (
	StepPreflight  Step = "preflight"  // the guards once more, under the lease
	StepQuarantine Step = "quarantine" // room is made, and what only this node has is saved; the old data stay live
	StepStage      Step = "stage"      // the copy, beside the live data
	StepPrepare    Step = "prepare"    // the log of a physical backup is applied
	StepChown      Step = "own"        // it gets its owner, and this node's files
	StepTestStart  Step = "rehearse"   // a private server boots it
	StepStop       Step = "stop"       // the live server is closed and ended
	StepSwap       Step = "swap"       // copy and live data change places
	StepStart      Step = "start"      // the new server boots, closed
	StepAttach     Step = "attach"     // it is pointed at its source
	StepVerify     Step = "verify"     // it replicates, and is opened
	StepSettle     Step = "settle"     // the old data go into quarantine, and the lease is released
)

// StepKeep is what a backup has after rehearse: the copy is left where backups
// go.
const StepKeep Step = "keep"

// Steps are the twelve steps in order.
func Steps() []Step {
	return []Step{StepPreflight, StepQuarantine, StepStage, StepPrepare, StepChown, StepTestStart,
		StepStop, StepSwap, StepStart, StepAttach, StepVerify, StepSettle}
}

// StepRepair is what a rebuild by itself may have after preflight: rows that differ are
// replaced, and where that is enough nothing is copied.
const StepRepair Step = "repair"

// StepRewind is what a rebuild has after quarantine that copies nothing: the live server takes
// back what only it has done.
const StepRewind Step = "rewind"

// StepWipe is what a rebuild that wipes first has after quarantine: the live
// server is closed and ended, and its data are removed.
const StepWipe Step = "wipe"

// Progress is a rebuild under way.
type Progress struct {
	ID         string   `json:"id" tell:"all"`
	Trigger    string   `json:"trigger" tell:"all"`
	Step       Step     `json:"step" tell:"all"`
	Method     string   `json:"method" tell:"all"`
	Donor      string   `json:"donor" tell:"all"`
	Bytes      int64    `json:"bytes"`
	BytesTotal int64    `json:"bytes_total"`
	Rate       float64  `json:"rate"` // bytes per second
	ETASeconds *float64 `json:"eta_seconds"`
	// WaitingFor names what the rebuild waits for now, empty where it gets on.
	WaitingFor string `json:"waits,omitempty" tell:"status"`
	// Hint is what ends that, where it does not pass by itself.
	Hint string `json:"cure,omitempty" tell:"all"`
}

// OutOfService says that the server is about to be ended, or is not verified yet: from the
// rehearsal on, so that load balancers have the time to send their clients elsewhere.
func (p *Progress) OutOfService() bool {
	switch {
	case p.IsDrill():
		return false
	case p.Trigger == TriggerRollback, p.Step == StepWipe:
		return true
	case p.Step == StepStop && p.WaitingFor != "":
		return false // the live server is left alone while a guard is asked again
	}
	return slices.Index(Steps(), p.Step) >= slices.Index(Steps(), StepTestStart)
}

// What begins a rebuild.
const (
	TriggerAuto   = "auto"
	TriggerManual = "manual"
	TriggerDrill  = "drill"
	TriggerBackup = "backup"
)

// IsDrill says that the trigger begins a drill: the steps up to rehearse, without
// touching the live server. A backup is a drill whose copy is kept.
func IsDrill(trigger string) bool { return trigger == TriggerDrill || trigger == TriggerBackup }

// IsDrill says that a drill is under way, during which the node serves.
func (p *Progress) IsDrill() bool { return p != nil && IsDrill(p.Trigger) }

// TriggerRollback is the way back to the datadir that this node's last rebuild set
// aside; only an operator takes it.
const TriggerRollback = "rollback"

// TriggerScan is the repair of rows that a comparison with the primary has found. Nothing is
// copied, and the server goes on serving. The lease machine, which has no rules of its own for
// it, so that all releases judge alike, takes it for a rebuild that came to nothing: its charge
// is given back, and it ends as Passed.
const TriggerScan = "scan"
