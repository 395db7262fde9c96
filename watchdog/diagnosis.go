package watchdog

// Class is what kind of state a replica is in; it decides which cures fit.
type Class string

// The classes that Diagnose knows so far.
const (
	ClassHealthy    Class = "healthy"
	ClassLagging    Class = "lagging"
	ClassTransient  Class = "transient"  // a lost connection, a lock: it heals with its cause
	ClassCredential Class = "credential" // account or password refused by the source
	ClassDivergent  Class = "divergent"  // the applier met data that is not the source's
	ClassPurged     Class = "purged"     // the source no longer has the logs this node needs
	ClassErrant     Class = "errant"     // the applier stands behind a transaction of this server's own (MariaDB)
	ClassStopped    Class = "stopped"    // threads off without an error: taken for a deliberate stop
	// What this server's own files, disk and settings do to replication.
	ClassRelayLog      Class = "relay-log"
	ClassResource      Class = "resource"
	ClassConfiguration Class = "configuration"
	ClassUnreachable   Class = "unreachable"
	ClassUnknown       Class = "unknown"
)

// Curable says that the class is cured by a rebuild, and mostly by nothing milder.
func (c Class) Curable() bool {
	return c == ClassDivergent || c == ClassPurged || c == ClassErrant
}

// Replicates says that both threads run, or that there is none to run; the data may be in doubt.
func (c Class) Replicates() bool { return c == ClassHealthy || c == ClassLagging }

// Classes are all classes, for metrics and for checking configuration.
func Classes() []Class {
	return []Class{ClassHealthy, ClassLagging, ClassTransient, ClassCredential, ClassDivergent,
		ClassPurged, ClassErrant, ClassStopped, ClassRelayLog, ClassResource, ClassConfiguration, ClassUnreachable, ClassUnknown}
}

// Evidence is what a verdict rests on.
type Evidence struct {
	Thread  string `json:"thread"` // receiver | applier | server
	Errno   int    `json:"errno"`
	Message string `json:"message"`
	GTID    string `json:"gtid"`
}

// Diagnosis is the judgement of one observation in the light of the ones
// before it.
type Diagnosis struct {
	Class  Class  `json:"class"`
	Reason string `json:"reason"` // a code from a closed set, such as row-missing
	Detail string `json:"detail"` // one line; it may quote the server
	// Plain is as much of Detail as quotes nobody.
	Plain string `json:"plain,omitempty"`
	// WayOut is what ends this very fault, where Reason alone does not tell it.
	WayOut   string   `json:"way_out,omitempty"`
	Evidence Evidence `json:"evidence"`
	// Since is when the fault began. A class that alternates with others of
	// the same fault does not start anew.
	Since Stamp `json:"since"`
	// Cures are what may end the fault without an operator, mildest first, Tries how
	// often each was tried. Rung is the one whose turn it is, Due when it is tried;
	// empty where the class says it all.
	Cures []Rung `json:"cures,omitempty"`
	Tries Tries  `json:"-"`
	Rung  Rung   `json:"rung,omitempty"`
	Due   Stamp  `json:"-"`
	Lag   Lag    `json:"-"`
	// Joins is the primary, where this node is to follow it and does not yet.
	Joins string `json:"-"`
	// Moves is how often Executed grew since the fault began; a healthy
	// replica of an idle source does not move.
	Moves int `json:"-"`
}

// Words are its class, and its reason where that says more: "divergent (row-missing)", "purged".
func (d Diagnosis) Words() string {
	if d.Reason == "" || d.Reason == string(d.Class) {
		return string(d.Class)
	}
	return string(d.Class) + " (" + d.Reason + ")"
}
