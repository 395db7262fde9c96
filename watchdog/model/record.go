package model

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

// Record is the history entry of a rebuild, or of another operation that Trigger names.
type Record struct {
	ID            string      `json:"id" api:"public"`
	Node          string      `json:"node" api:"public"`
	Trigger       string      `json:"trigger" api:"public"` // auto | manual | drill | backup | restore | restore-test | rollback | scan | failover
	By            string      `json:"by" api:"always,public"`
	Cause         state.Cause `json:"cause" api:"public"`
	Donor         string      `json:"donor" api:"always,public"`
	Method        string      `json:"method" api:"always,public"`
	Token         uint64      `json:"token"`
	Started       state.Stamp `json:"started"`                     // when the lease was granted
	Ended         state.Stamp `json:"ended"`                       // when the lease was released
	Outcome       Result      `json:"outcome" api:"always,public"` // empty while running
	Error         string      `json:"error" api:"always,history"`
	Bytes         int64       `json:"bytes"`
	OutageSeconds *float64    `json:"outage_seconds"` // downtime for the node's clients
	Steps         []StepTime  `json:"steps" api:"always,public"`
	Guards        []Guard     `json:"guards" api:"always,public"`
	// Provisioning means that an empty server was made a replica, which is not a healing attempt.
	Provisioning bool `json:"joins,omitempty"`
	// StartedWithoutClone means that a flashback or row repair was tried first. Until that has taken effect, Donor and
	// Method describe only the clone that would follow its failure.
	StartedWithoutClone bool `json:"started_without_clone,omitempty" api:"-"`
	// Expired means that the lease expired and its holder has not reported the outcome since.
	Expired bool `json:"expired,omitempty" api:"-"`
	// Backup is the directory or S3 URL that a backup was written to, or restored from.
	Backup string `json:"backup,omitempty" api:"always,public"`
	// Store is set for a backup into backup.store.
	Store *StoreBackup `json:"store,omitempty" api:"-"`
	// Test is set for a restore test that has ended.
	Test *TestRun `json:"test,omitempty" api:"public"`
	// KeptDatadir is the node's data from before a restore, which stays until an operator deletes it.
	KeptDatadir string `json:"kept_datadir,omitempty" api:"public"`
	// HiddenDirs lists the new paths of the directories with copied tablespaces that were renamed so that MySQL starts.
	HiddenDirs []string `json:"hidden_dirs,omitempty" api:"history"`
	// Archive describes the data that existed only on the node; nil if there was none.
	Archive *Archive `json:"archive,omitempty" api:"always,public"`
	// ExtraRows describes the rows that scans had found only on this replica; nil if there were none.
	ExtraRows *ExtraRows `json:"only_here,omitempty" api:"always,public"`
	// Checksum summarizes the comparison of the clone's rows with the primary; nil if none ran.
	Checksum *ChecksumSummary `json:"compared,omitempty" api:"always,public"`
	// SchemaCheck summarizes the comparison of the clone's schema with the primary; nil if that was not reached.
	SchemaCheck *SchemaCheck `json:"held,omitempty" api:"always,public"`
	// Repaired summarizes the row repair tried instead of, or before, a clone; nil if none was tried.
	Repaired *RepairSummary `json:"repaired,omitempty" api:"always,public"`
	// LostSettings lists runtime settings of the old server that the new one lacks because no file stores them. It
	// is "not known" if they could not be read.
	LostSettings []string `json:"lost,omitempty" api:"always"`
	// Extensions describes what the node kept of its mysql schema; nil if it had nothing node-specific there.
	Extensions *Extensions `json:"own,omitempty" api:"always"`
	// Failover is set only in the record of a failover, in which Node is the new primary.
	Failover *FailoverSummary `json:"failover,omitempty" api:"always,public"`
	// DonorFault is set if the clone failed because of the donor, which is then avoided for a while.
	DonorFault string `json:"donor_fault,omitempty" api:"always,history"`
	// DonorFaultTransient means that the fault clears automatically, as a restart does, so the backoff is short.
	DonorFaultTransient bool `json:"donor_passes,omitempty" api:"-"`
	// NotAttempted means that the rebuild was abandoned before the stage step because of the donor, the network or
	// a sidecar shutdown. Its budget charge is refunded. It is never set after a sidecar crash.
	NotAttempted bool `json:"untouched"`
	// CopyPending means that the finished clone is stored on the node until it can be swapped in. The same rebuild
	// then resumes on its existing charge. Meanwhile the record is [Cancelled] and NotAttempted, so that a Raft
	// leader of an older release also lets it resume.
	CopyPending bool `json:"copy_waits"`
}

// Retry describes a manual rebuild, drill or backup whose clone was interrupted and starts again under a new id.
type Retry struct {
	FirstID  string `json:"first_id"`  // the id that the operator was given
	LatestID string `json:"latest_id"` // of the latest attempt that has started
	// WaitingFor says why the next attempt has not started yet. It is empty if none is planned.
	WaitingFor string `json:"waiting_for"`
}

// NewID returns a rebuild id: the start time, and a random suffix to avoid collisions.
func NewID(now time.Time) string {
	return now.UTC().Format(idLayout) + "-" + rand.Text()[:6]
}

const idLayout = "20060102-150405"

// TimeOfID returns the second in which the operation with this id started. ok is false unless [NewID] has made it.
func TimeOfID(id string) (started time.Time, ok bool) {
	started, err := time.Parse(idLayout, id[:min(len(id), len(idLayout))])
	return started, err == nil
}

// MethodRepair is the method of a rebuild that repaired rows instead of cloning.
const MethodRepair = "repair"

// MethodFlashback is the method of a rebuild that rolled back errant transactions (flashback) instead of cloning.
const MethodFlashback = "rewind"

// Result is the outcome of a rebuild.
type Result string

// The results.
const (
	Healed     Result = "healed"
	Failed     Result = "failed"
	Cancelled  Result = "cancelled"
	RolledBack Result = "rolled-back"
	Passed     Result = "passed" // a drill's clone was usable
)

// Results returns every outcome that a finished record in the history can have.
func Results() []Result { return []Result{Healed, Failed, Cancelled, RolledBack, Passed} }

// Result returns the outcome to show to users. That is r.Outcome, with one exception. If a checksum scan has repaired
// rows, the outcome is recorded as Passed but shown as Healed.
func (r *Record) Result() Result {
	if r.Kind() == state.KindScanRepair && r.Outcome == Passed {
		return Healed
	}
	return r.Outcome
}

// NextAction tells the operator where to find the details of a failed rebuild.
func (r *Record) NextAction() string {
	return "run `resilver history " + quote.Shell(r.ID) + "` for details"
}

// Kind returns the kind of operation that the record describes.
func (r *Record) Kind() state.Kind { return state.KindOf(r.Trigger, r.Provisioning) }

// IsRollback reports whether the record describes a rollback: a return to the old datadir that a rebuild set aside.
func (r *Record) IsRollback() bool { return r.Kind() == state.KindRollback }

// IsRestore reports whether the record describes the return of the whole cluster to a backup.
func (r *Record) IsRestore() bool { return r.Kind() == state.KindRestore }

// ClonesNothing reports whether the rebuild cloned no data, because it only repaired rows or undid errant transactions
// (flashback). Its donor was only reserved, in case a clone became necessary.
func (r *Record) ClonesNothing() bool { return r.Method == MethodRepair || r.Method == MethodFlashback }

// TestsCloning reports whether the record describes a clone that was not meant to go live: a drill or a backup.
func (r *Record) TestsCloning() bool { return r.Kind().NeedsDonor() && !r.Kind().ChangesServer() }

// LastDrill returns the node's newest drill (test rebuild) that passed or failed, or nil if the history has none. It
// omits restore tests, and failed backups into backup.store: [Backups] reports those, until any node has succeeded.
func LastDrill(history []Record, node string) *Record {
	i := slices.IndexFunc(history, func(r Record) bool {
		return r.Node == node && r.TestsCloning() && (r.Outcome == Passed || r.Outcome == Failed && r.Store == nil)
	})
	if i < 0 {
		return nil
	}
	return &history[i]
}

// StepTime is the duration of a rebuild step.
type StepTime struct {
	Name    state.Step `json:"name" api:"public"`
	Seconds float64    `json:"seconds"`
}

// Archive describes the saved copy of what existed only on a node. It is stored next to the old datadir.
type Archive struct {
	Path         string `json:"path" api:"public"`
	GTIDs        string `json:"gtids" api:"public"` // truncated if there are very many
	Transactions int    `json:"transactions"`
	Bytes        int64  `json:"bytes"`
	Objects      int    `json:"objects"` // local objects, saved with their definitions
	// Unacknowledged means that no client received an OK for these transactions. Such an archive never expires.
	Unacknowledged bool `json:"unacknowledged,omitempty"`
}

// Extensions describes the node-specific contents of the mysql schema: plugins, MySQL components and foreign
// servers. A clone contains those of the donor.
type Extensions struct {
	// Kept lists the entries that are as they were before the clone.
	Kept []string `json:"kept"`
	// Replaced says which entries the donor's have replaced, and why; empty if none.
	Replaced string `json:"foreign"`
}

// ExtraRows describes rows that the primary did not have and that a clone has removed from a replica.
type ExtraRows struct {
	Rows   int      `json:"rows"`
	Tables []string `json:"tables"`            // the first few
	File   string   `json:"file" api:"public"` // SQL that inserts the rows on the primary; never pruned
	// UnsavedReason is why some rows exist only in the old datadir; empty if all were saved.
	UnsavedReason string `json:"unread" api:"history"`
}

func (r *ExtraRows) String() string {
	var parts []string
	if r.Rows > 0 {
		parts = append(parts, fmt.Sprintf("%s of %s that the primary did not have, saved in %s",
			FormatRowCount(r.Rows), AbbreviateList(r.Tables), r.File))
	}

	if r.UnsavedReason != "" {
		parts = append(parts, "some rows may exist only in the old datadir: "+r.UnsavedReason)
	}

	return strings.Join(parts, "; ")
}

// Wiped records that an operator removed a node's data before cloning (--wipe-first). resilver rebuilds the node
// until it has data again, whatever its fault is.
type Wiped struct {
	Rebuild string      `json:"rebuild"`
	By      string      `json:"by"`
	Since   state.Stamp `json:"since"`
}

// Condition returns the condition to report for a node whose data an operator removed with `rebuild --wipe-first`.
func (w *Wiped) Condition() state.Condition {
	return state.Condition{ID: state.WipedFirst, At: w.Since, By: w.By, Object: w.Rebuild}
}

// HasStep reports whether the operation has run the given step.
func (r *Record) HasStep(step state.Step) bool {
	return slices.ContainsFunc(r.Steps, func(s StepTime) bool { return s.Name == step })
}
