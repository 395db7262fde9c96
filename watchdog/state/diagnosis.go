package state

import (
	"cmp"
	"fmt"
	"slices"
)

// This file is what is said of a state: to people, and to programs that know classes and
// reasons. Only the breaker goes by these, as records keep nothing else: see Cause.Same.

// Class is what kind of state a replica is in.
type Class string

// The classes.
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

// Classes are all classes, for metrics and for checking configuration.
func Classes() []Class {
	return []Class{ClassHealthy, ClassLagging, ClassTransient, ClassCredential, ClassDivergent,
		ClassPurged, ClassErrant, ClassStopped, ClassRelayLog, ClassResource, ClassConfiguration, ClassUnreachable, ClassUnknown}
}

// Health is one word for the status table.
type Health string

// The words of the status table.
const (
	HealthHealthy     Health = "healthy"
	HealthLagging     Health = "lagging"
	HealthBroken      Health = "broken"
	HealthRebuilding  Health = "rebuilding"
	HealthCatchingUp  Health = "catching-up"
	HealthUnreachable Health = "unreachable"
	HealthUnknown     Health = "unknown"
)

func (c Class) health() Health {
	switch c {
	case ClassHealthy, ClassLagging, ClassUnreachable, ClassUnknown:
		return Health(c)
	}
	return HealthBroken
}

// class is that of its fault; empty before the first look.
func (s State) class() Class {
	if fault := s.Fault(); fault.ID != "" {
		return fault.ID.row().class
	}
	return ClassHealthy
}

// Health is the severity of the gravest condition that has one.
func (s State) Health() Health {
	for _, c := range s.Conditions {
		switch r := c.ID.row(); {
		case s.spares(c):
		case r.health != byClass:
			return r.health
		case r.class != noClass:
			return r.class.health()
		}
	}
	return HealthHealthy
}

// Cause is what a record keeps of the state.
func (s State) Cause() Cause {
	return Cause{Class: s.class(), Reason: s.Chief().ID.reason(), GTID: s.evidence().GTID, Since: s.Since}
}

// Words are its class, and its reason where that says more: "divergent (row-missing)", "purged".
func (c Cause) Words() string {
	if c.Reason == "" || string(c.Reason) == string(c.Class) {
		return string(c.Class)
	}
	return fmt.Sprintf("%s (%s)", c.Class, c.Reason)
}

// Says is what is so in one of its conditions, with the reason under which the manual has that.
func (s State) Says(c Condition) string {
	switch reason := c.ID.reason(); {
	case c.ID == Standstill:
		return c.Words() + ": " + s.Cause().Words()
	case reason != unsaid && reason != NoReport:
		return fmt.Sprintf("%s (%s)", c.Words(), reason)
	}
	return c.Words()
}

// Evidence is what a diagnosis rests on.
type Evidence struct {
	Thread  string `json:"thread"` // receiver | applier | server
	Errno   int    `json:"errno"`
	Message string `json:"message"`
	GTID    string `json:"gtid"`
}

func (s State) evidence() Evidence {
	fault := s.Find(OfThread)
	switch {
	case s.deciding().Is(OfData | between):
		return Evidence{}
	case fault.ID == "":
		return Evidence{Thread: string(server)}
	}
	return Evidence{Thread: string(fault.Thread), Errno: fault.Errno, Message: fault.Quoted, GTID: fault.GTID}
}

// Diagnosis is a state in words, as `plan` and other sidecars are told it.
type Diagnosis struct {
	Class  Class  `json:"class"`
	Reason ID     `json:"reason"` // a code from a closed set, such as row-missing
	Detail string `json:"detail"` // one line; it may quote the server
	// Plain is as much of Detail as quotes nobody.
	Plain string `json:"plain,omitempty"`
	// WayOut is what ends this very fault, where Reason alone does not tell it.
	WayOut   string   `json:"way_out,omitempty"`
	Evidence Evidence `json:"evidence"`
	Since    Stamp    `json:"since"`
	Turn
}

// Diagnose words a state that was made of these looks, by its chief condition.
func Diagnose(s State, in Looks) Diagnosis {
	c := s.Chief()
	d := Diagnosis{Class: s.class(), Reason: c.ID.reason(), Evidence: s.evidence(), Since: s.Since, Turn: s.Turn, Plain: c.Words()}
	switch {
	case s.Has(NoData):
		d.Plain, d.WayOut = NoData.row().words, NoData.Way()
	case c.Is(OfData):
		doubt := in.doubt(c.ID)
		d.Detail, d.WayOut = doubt.Detail, doubt.WayOut
	case c.Is(between):
		d.between(s, c, &in)
	case c.Is(Unanswered | OfMachine):
		d.ofServer(s, c, &in)
	case c.Is(OfThread):
		d.Detail, d.Plain = threadWords(c, &in.Own)
	default:
		d.ofRunning(s, c, &in)
	}
	d.Detail = cmp.Or(d.Detail, d.Plain)
	return d
}

func (in *Looks) doubt(id ID) Doubt {
	if i := slices.IndexFunc(in.Doubts, func(d Doubt) bool { return d.ID == id }); i >= 0 {
		return in.Doubts[i]
	}
	return Doubt{}
}

// between words a server between two roles.
func (d *Diagnosis) between(s State, c Condition, in *Looks) {
	d.WayOut = fmt.Sprintf("`resilver rejoin` there has it follow %s", c.Node)
	switch {
	case c.Is(Closes):
		d.WayOut = fmt.Sprintf("`%s` closes it", closing(in.Own.Flavor))
	case s.Turn.Follows != "" && s.Has(OwnTransactions):
		d.Detail = Short(d.Plain + "; " + in.doubt(OwnTransactions).Detail)
		d.Plain += ", and has transactions of its own"
		d.WayOut = fmt.Sprintf("`resilver rejoin` there keeps them in an archive, takes them back, and has it follow %s; else replay them at %[1]s first", c.Node)
	}
}

// closing is the statement that closes a server to writers.
func closing(flavor string) string {
	if flavor == mariadb {
		return "SET GLOBAL read_only=ON"
	}
	return "SET GLOBAL super_read_only=ON"
}

// ofServer words a server that does not answer, or whose disks do not.
func (d *Diagnosis) ofServer(s State, c Condition, in *Looks) {
	switch around := in.Own.Around; {
	case !c.Is(Unanswered):
		d.Plain = around.diskWords()
		if fault := s.Find(OfThread); fault.ID != "" {
			said, _ := threadWords(fault, &in.Own)
			d.Detail = Short(d.Plain + "; " + said)
		}
	case !c.Is(Dead):
		d.Detail, d.Plain = Short(c.Quoted), ""
	default:
		d.Detail, d.Plain = around.managerWords(c)
		// No rebuild is named for one that followed nobody, as a primary: that is refused.
		if (c.ID == ServerDown || c.ID == ServerDies) && in.Last.Reachable && len(in.Last.Sources) == 0 {
			d.WayOut = "start mysqld; where it does not come up, initialise an empty server there, then `resilver rebuild --provision`"
		}
	}
}

// threadWords say why a thread stands, with what the server says of it and without.
func threadWords(c Condition, obs *Observation) (detail, plain string) {
	t := obs.Source().thread(c.Thread)
	switch {
	case c.ID == Stalled:
		plain = fmt.Sprintf("both threads run, but nothing has come for %s, though its source has more", seconds(c.Span))
	case c.ID == ThreadsStopped:
		plain = "both threads are stopped without an error"
	case c.ID == NotStarted:
		plain = "mysqld was started, and replication did not start with it"
	case t.waitsForRoom():
		return fmt.Sprintf("%s: %s", c.Thread, t.State), ""
	case t.Running == ThreadUnknown:
		plain = fmt.Sprintf("%s: state is not known", c.Thread)
	case t.failed():
		plain = fmt.Sprintf("%s error %d", c.Thread, c.Errno)
		return Short(plain + ": " + c.Quoted), plain
	case t.Running == ThreadConnecting:
		return Short("receiver is connecting: " + t.State), "receiver is connecting"
	default:
		plain = fmt.Sprintf("%s is stopped without an error", c.Thread)
	}
	return plain, plain
}

// ofRunning words a server that answers, and of which no thread stands.
func (d *Diagnosis) ofRunning(s State, c Condition, in *Looks) {
	switch c.ID {
	case "":
		if d.Plain = "both threads run"; len(in.Own.Sources) == 0 {
			d.Plain = "writable, and no source is configured"
		}
	case Behind, NoProgress:
		d.Plain = lagWords(c, s.Lag.Behind, in)
	case ManySources:
		d.Plain = fmt.Sprintf("%d replication channels", len(in.Own.Sources))
	case SourceLeft:
		d.WayOut = in.Own.Source().removal(in.Own.Flavor)
	case LeftClosed:
		d.WayOut = c.ID.Way()
	}
}

// Way is what ends a fault that no rebuild cures by itself.
func (d Diagnosis) Way() string {
	return cmp.Or(d.WayOut, d.Reason.Way(), Unrecognised.Way())
}

// OfData says that the data are in doubt, and not replication.
func (d Diagnosis) OfData() bool {
	return d.Reason == ObjectsMissing || d.Reason == HistoryLost || d.Reason == OtherHistory
}

// Cure is what ends a fault for which nothing is done by itself but doing; empty where
// that helps, and where nothing is wrong.
func (d Diagnosis) Cure(doing Rung) string {
	switch {
	case d.WayOut != "" && d.Rung != RungFollow:
		return d.WayOut
	case d.Class == "", d.Class == ClassHealthy, d.Class == ClassLagging, d.OfData(), d.Reason == WipedFirst,
		doing.Weighed(), d.Rung.Weighed():
		return ""
	case doing.Mild():
		return d.ByOperator()
	}
	return d.Way()
}

// ByOperator is what an operator can do about the cause of a fault that is only tried again
// until that is gone: no copy follows, and to start replication by hand helps no more.
func (d Diagnosis) ByOperator() string {
	way, n := d.Way(), len(d.Cures)
	if n == 0 || !d.Cures[n-1].Mild() || way == startsAgain {
		return ""
	}
	return way
}

// MachineWay is what ends a condition that the server's machine tells, where a rebuild does not;
// empty where there is none.
func (s State) MachineWay() string {
	if c := s.Find(OfMachine); c.ID != ServerDies {
		return c.ID.Way()
	}
	return ""
}

// WayOut is what ends the trouble of a server that cannot be looked at, where it is not
// known to be dead: else a rebuild can make it anew.
func (t Trouble) WayOut() string {
	if t == TroubleDown || t == TroubleNone {
		return "start mysqld; where it does not come up, mend what its error log names, then `resilver plan`"
	}
	return t.condition().Way()
}

// Cause is why a rebuild was begun.
type Cause struct {
	Class  Class `json:"class"`
	Reason ID    `json:"reason"`
	// GTID is the transaction the replica failed at, where there is one: the
	// same error at the same GTID after a rebuild opens the breaker.
	GTID string `json:"gtid,omitempty"`
	// Since is when the fault began.
	Since Stamp `json:"since"`
}

// Same says that two causes are the same fault, whenever each began.
func (c Cause) Same(o Cause) bool {
	return c.Class == o.Class && c.Reason == o.Reason && c.GTID == o.GTID
}
