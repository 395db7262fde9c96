package model

import (
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

// Result is how a rebuild ended.
type Result string

// The results.
const (
	Healed     Result = "healed"
	Failed     Result = "failed"
	Cancelled  Result = "cancelled"
	RolledBack Result = "rolled-back"
	Passed     Result = "passed" // of a drill: the copy would have done
)

// Results are all results.
func Results() []Result { return []Result{Healed, Failed, Cancelled, RolledBack, Passed} }

// NewID names a rebuild: when it began, and a few letters against twins.
func NewID(now time.Time) string {
	return now.UTC().Format("20060102-150405") + "-" + rand.Text()[:6]
}

// NextAction says where more is told of a rebuild that came to nothing.
func (r *Record) NextAction() string {
	return "run `resilver history " + quote.Shell(r.ID) + "` for details"
}

// CopiesNothing says that rows were repaired or taken back instead: its donor was only reserved.
func (r *Record) CopiesNothing() bool { return r.Method == MethodRepair || r.Method == MethodRewind }

// StepTime is how long a step took.
type StepTime struct {
	Name    state.Step `json:"name" tell:"all"`
	Seconds float64    `json:"seconds"`
}

// Archive is where what existed only on a node is kept, beside its old datadir.
type Archive struct {
	Path         string `json:"path" tell:"all"`
	GTIDs        string `json:"gtids" tell:"all"` // the first of them, where there are very many
	Transactions int    `json:"transactions"`
	Bytes        int64  `json:"bytes"`
	Objects      int    `json:"objects"` // made by SQL there alone, with their definitions
}

// Extensions is what schema mysql of a node says of that node alone: plugins, MySQL's
// components, foreign servers. A copy brings the donor's.
type Extensions struct {
	Kept []string `json:"kept"` // as it was before the copy
	// Replaced is what the donor's stands in place of, and why; empty for nothing.
	Replaced string `json:"foreign"`
}

// ExtraRows are rows that the primary did not have, and that a copy has taken the place of.
type ExtraRows struct {
	Rows   int      `json:"rows"`
	Tables []string `json:"tables"`          // the first of them
	File   string   `json:"file" tell:"all"` // gives them to the primary, where it is run there; nothing prunes it
	// UnsavedReason is why some stand in the old datadir alone; empty: none do.
	UnsavedReason string `json:"unread" tell:"history"`
}

func (o *ExtraRows) String() string {
	var parts []string
	if o.Rows > 0 {
		parts = append(parts, fmt.Sprintf("%s of %s that the primary did not have, saved in %s", FormatRowCount(o.Rows), AbbreviateList(o.Tables), o.File))
	}
	if o.UnsavedReason != "" {
		parts = append(parts, "some rows may exist only in the old datadir: "+o.UnsavedReason)
	}
	return strings.Join(parts, "; ")
}

// Record is one rebuild as history keeps it. Started is the grant, Ended the
// release; Outcome is empty while it runs.
type Record struct {
	ID            string      `json:"id" tell:"all"`
	Node          string      `json:"node" tell:"all"`
	Trigger       string      `json:"trigger" tell:"all"` // auto | manual | drill | backup | rollback | scan | failover
	By            string      `json:"by" tell:"always,all"`
	Cause         state.Cause `json:"cause" tell:"all"`
	Donor         string      `json:"donor" tell:"always,all"`
	Method        string      `json:"method" tell:"always,all"`
	Token         uint64      `json:"token"`
	Started       state.Stamp `json:"started"`
	Ended         state.Stamp `json:"ended"`
	Outcome       Result      `json:"outcome" tell:"always,all"`
	Error         string      `json:"error" tell:"always,history"`
	Bytes         int64       `json:"bytes"`
	OutageSeconds *float64    `json:"outage_seconds"` // for which its clients were shut out
	Steps         []StepTime  `json:"steps" tell:"always,all"`
	Guards        []Guard     `json:"guards" tell:"always,all"`
	// Provisioning says that an empty server was made a replica, which is no attempt at healing.
	Provisioning bool `json:"joins,omitempty"`
	// Expired says that its lease has, and its holder has not told since how it went.
	Expired bool `json:"expired,omitempty" tell:"-"`
	// Backup is the directory that a backup was left in.
	Backup string `json:"backup,omitempty" tell:"always,all"`
	// Archive is what existed only on the node, nil where nothing did.
	Archive *Archive `json:"archive,omitempty" tell:"always,all"`
	// ExtraRows are the rows that comparisons had found on this replica alone, nil for none.
	ExtraRows *ExtraRows `json:"only_here,omitempty" tell:"always,all"`
	// Checksum is what of the copy was held against the primary, nil where
	// nothing was.
	Checksum *ChecksumSummary `json:"compared,omitempty" tell:"always,all"`
	// SchemaCheck is what of the copy's structure was held against the primary's, nil
	// where it did not come to that.
	SchemaCheck *SchemaCheck `json:"held,omitempty" tell:"always,all"`
	// Repaired is what was repaired instead of a copy, or before one; nil where nothing
	// was tried.
	Repaired *RepairSummary `json:"repaired,omitempty" tell:"always,all"`
	// LostSettings names what statements had set on the old server, and the new one does
	// not have: no file keeps it. Where that could not be read it is "not known".
	LostSettings []string `json:"lost,omitempty" tell:"always"`
	// Extensions is what the node has kept of its schema mysql, nil where it had nothing
	// of its own there.
	Extensions *Extensions `json:"own,omitempty" tell:"always"`
	// Failover is what became of the primary whose place the node took, nil in all other records.
	Failover *FailoverSummary `json:"failover,omitempty" tell:"always,all"`
	// DonorFault is why the copy came to nothing by its donor, which is left
	// alone for a while.
	DonorFault string `json:"donor_fault,omitempty" tell:"always,history"`
	// DonorFaultTransient says that this passes by itself, such as a restart: the while is a
	// short one.
	DonorFaultTransient bool `json:"donor_passes,omitempty" tell:"-"`
	// NotAttempted says that this was no attempt: given up before stage, for its donor's
	// fault, for the network, or because its sidecar was told to end. Its charge on the
	// budgets is given back. Of a sidecar that died it is never said.
	NotAttempted bool `json:"untouched"`
	// CopyPending says that its copy is finished, and lies on its node until it can be put in place.
	// The same rebuild goes on then, on the charge that it has. It is Cancelled and Untouched
	// meanwhile, by which a leader of an earlier release lets it go on, too.
	CopyPending bool `json:"copy_waits"`
}
