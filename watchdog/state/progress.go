package state

import "slices"

// Step is a step of a rebuild.
type Step string

// The steps of a full rebuild, in order.
const (
	StepPreflight  Step = "preflight"  // repeat the safety checks under the lease
	StepQuarantine Step = "quarantine" // free disk space and archive errant data; the old datadir stays live
	StepStage      Step = "stage"      // clone the donor next to the live datadir
	StepPrepare    Step = "prepare"    // apply the redo log of a physical backup
	StepChown      Step = "own"        // set file ownership and add this node's own files
	StepTestStart  Step = "rehearse"   // test-start the clone with a temporary mysqld
	StepStop       Step = "stop"       // block clients and stop the live server
	StepSwap       Step = "swap"       // exchange the clone and the live datadir
	StepStart      Step = "start"      // start mysqld, still out of service
	StepAttach     Step = "attach"     // configure the replication source
	StepVerify     Step = "verify"     // check replication and return the server to service
	StepSettle     Step = "settle"     // quarantine the old datadir and release the lease
)

// StepKeep follows [StepTestStart] in a backup. It saves the clone in backup.store or in the directory of --to.
const StepKeep Step = "keep"

// StepUpgrade follows [StepChown] in a restore and a restore test, if the backup is of an earlier release series.
const StepUpgrade Step = "upgrade"

// StepReplay precedes [StepTestStart] in a point-in-time restore and a restore test. It applies archived transactions.
const StepReplay Step = "replay"

// StepFence follows [StepTestStart] in a restore. It stops the cluster's writes and replication.
const StepFence Step = "fence"

// Steps returns the steps of a full rebuild in order.
func Steps() []Step {
	return []Step{StepPreflight, StepQuarantine, StepStage, StepPrepare, StepChown, StepTestStart,
		StepStop, StepSwap, StepStart, StepAttach, StepVerify, StepSettle}
}

// StepRepair may follow [StepPreflight] in an automatic rebuild. It replaces differing rows. If that is
// enough, nothing is cloned.
const StepRepair Step = "repair"

// StepRewind follows [StepQuarantine] in a rebuild without a clone. It rolls back errant transactions on the
// live server.
const StepRewind Step = "rewind"

// StepWipe follows [StepQuarantine] with --wipe-first. It blocks clients, stops mysqld and deletes its data.
const StepWipe Step = "wipe"

// Progress describes a running rebuild.
type Progress struct {
	ID         string   `json:"id" api:"public"`
	Trigger    string   `json:"trigger" api:"public"`
	Step       Step     `json:"step" api:"public"`
	Method     string   `json:"method" api:"public"`
	Donor      string   `json:"donor" api:"public"`
	Bytes      int64    `json:"bytes"`
	BytesTotal int64    `json:"bytes_total"`
	Rate       float64  `json:"rate"` // bytes per second
	ETASeconds *float64 `json:"eta_seconds"`
	// Activity describes long-running work other than the transfer, such as crash recovery, and how far it is.
	Activity string `json:"activity,omitempty" api:"public"`
	// StillServing is set while a long test-start lets the live server return to service.
	StillServing bool `json:"still_serving,omitempty"`
	// WaitingFor says what the rebuild is waiting for, if anything.
	WaitingFor string `json:"waits,omitempty" api:"status"`
	// Hint tells the operator how to end a wait that will not end automatically.
	Hint string `json:"cure,omitempty" api:"public"`
}

// OutOfService reports whether clients must be kept away from the node at this step of its rebuild. That is normally so
// from StepTestStart on, until the new data has been verified. That step validates the clone in a temporary mysqld,
// shortly before the live mysqld is stopped. Beginning there gives load balancers time to drain the node.
func (p *Progress) OutOfService() bool {
	switch {
	case !p.ChangesServer(), p.StillServing:
		return false
	case p.Kind() == KindRollback, p.Step == StepWipe:
		return true
	case p.Step == StepStop && p.WaitingFor != "":
		return false // the live server keeps serving while a safety check is retried
	}
	return slices.Index(Steps(), p.Step) >= slices.Index(Steps(), StepTestStart)
}

// Kind returns the kind of the running operation.
func (p *Progress) Kind() Kind { return KindOf(p.Trigger, false) }

// ChangesServer reports whether an operation is running that touches the live server. p may be nil.
func (p *Progress) ChangesServer() bool { return p != nil && p.Kind().ChangesServer() }

// BlocksRecovery reports whether the node's other recovery actions must wait for this rebuild. They need not wait for a
// backup that only saves its clone, which can take hours, or for a restore test. p may be nil.
func (p *Progress) BlocksRecovery() bool {
	return p != nil && p.Step != StepKeep && p.Kind() != KindRestoreTest
}
