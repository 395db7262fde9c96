package watchdog

// Step is one of the twelve of a rebuild.
type Step string

// The twelve steps, in order.
const (
	StepPreflight  Step = "preflight"  // the guards once more, under the lease
	StepQuarantine Step = "quarantine" // room is made, and what only this node has is saved; the old data stay live
	StepStage      Step = "stage"      // the copy, beside the live data
	StepPrepare    Step = "prepare"    // the log of a physical backup is applied
	StepOwn        Step = "own"        // it gets its owner, and this node's files
	StepRehearse   Step = "rehearse"   // a private server boots it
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
	return []Step{StepPreflight, StepQuarantine, StepStage, StepPrepare, StepOwn, StepRehearse,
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
