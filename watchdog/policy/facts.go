package policy

import (
	"cmp"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Facts is what must be asked for before a rebuild: gossip is too old and too
// short for it. A nil Facts leaves the guards that need them out of a first,
// cheap look; what was not asked, or not answered, is unknown.
type Facts struct {
	// Self is this node's server as it answered, or, where Down is set, as it
	// was last seen.
	Self               state.Observation
	Down               *DownServer
	Primary            *model.PeerState // the primary's own answer
	PrimaryErr         string
	Errant             CheckResult              // GTIDs of this node that the primary does not have
	ErrantTransactions model.ErrantTransactions // what these do, and those without data
	Unlogged           CheckResult              // what the primary can give to no replica, and this node lacks: see Input.lacksUnloggedTransactions
	Archive            CheckResult              // why these cannot be archived; asked only where the policy is to
	LocalObjects       LocalObjects             // what was made by SQL here alone
	Quarantined        QuarantinedDatadir       // what a rollback would go back to; asked for one alone
	Wipe               WipeFacts                // asked for a rebuild that wipes first alone
	Provision          ProvisionFacts           // asked for a rebuild that provisions alone
	Rejoin             RejoinFacts              // asked of a node that is to follow the primary alone
	FreeBytes          int64                    // bytes free where the copy goes
	RequiredBytes      int64                    // bytes that must be free: the donor's data and the reserve
	SpaceAt            string                   // " in " that place, where it is not beside the datadir
	SpaceErr           string
	OldDatadirs        []OldDatadir // that take room there, newest first; asked for only where there is too little
	Memory             CheckResult  // why a private server would not fit beside the live one
	Staging            CheckResult  // why the copy cannot be exchanged with the datadir
	StartsReadOnly     CheckResult  // why the rebuilt server would not come up closed to writers
	NextServerID       NextServerID
	Service            CheckResult // why mysqld could not be stopped and started
	OfflineBlockers    OfflineBlockers
	Repair             CheckResult // why single rows could not be repaired; asked where they may be
	AlreadyHasRows     bool        // the failed transaction only adds rows that are here already, and removes what is gone
	AlternativeFix     CheckResult // what ends the fault, or keeps a copy from ending it; asked for some faults alone
	Extensions         CheckResult // why it is not known what schema mysql says of this node alone
	Account            CheckResult // why the rebuilt server could not log in at its source
	Encrypted          CheckResult // what is encrypted, and so cannot be carried
	Engines            CheckResult // tables that the method would bring over empty
	Donors             []DonorFacts
	DataBytes          int64 // estimate of the copy, 0: unknown
	VerifiedSeries     model.VerifiedSeries
	MethodReasons      map[string]string
	Methods            []string // those that fit, in the configured order
}

// LocalObjects are objects that only this node has: made here, as with sql_log_bin=0, or
// dropped at the primary since this node broke. Which of both cannot be told.
type LocalObjects struct {
	Objects []string
	Err     string // why it is not known; the zero Local was never asked
	Checked bool
}

// CheckResult is the outcome of a question that may have stayed open. Text is the
// obstacle found, empty for none; Err says why it is not known. The zero
// CheckResult is a question that was never asked.
type CheckResult struct {
	Checked bool
	Problem string
	Err     string
}

// CheckResultOf is an obstacle, or that there is none, or why it is not known.
func CheckResultOf(obstacle string, err error) CheckResult {
	if err != nil {
		return CheckResult{Checked: true, Err: err.Error()}
	}
	return CheckResult{Checked: true, Problem: obstacle}
}

// UnknownReason says why the answer is not known, empty where it is.
func (a CheckResult) UnknownReason() string {
	if !a.Checked && a.Err == "" {
		return "not checked"
	}
	return a.Err
}

// namedCheck is what an Answer is about.
type namedCheck struct {
	name string
	CheckResult
}

// firstProblem is the first that is found or not known, empty where there is none.
func firstProblem(topics ...namedCheck) (why string, known bool) {
	for _, t := range topics {
		if open := t.UnknownReason(); open != "" {
			return fmt.Sprintf("the check for %q was inconclusive: %s", t.name, open), false
		}
		if t.Problem != "" {
			return t.name + ": " + t.Problem, true
		}
	}
	return "", true
}

// DownServer is a server that does not answer.
type DownServer struct {
	Since time.Time // when it last answered; zero: never to this sidecar
	// Dead is why it may not be taken for dead, or why too little is known of it.
	// Where there is no such reason, the facts are from earlier observations and
	// the server's files.
	Dead CheckResult
	// StopCauseUnknown says that its manager cannot tell a crash from a deliberate stop.
	StopCauseUnknown bool
}

// serverKnown says that there are facts of this node's own server.
func (f *Facts) serverKnown() bool {
	return f.Down == nil || f.Down.Dead.UnknownReason() == "" && f.Down.Dead.Problem == ""
}

// warnings are of what no guard refuses, and an operator should know.
func (in Input) warnings(primary string, now time.Time) (out []string) {
	f := in.Facts
	source := f.Self.Source()
	if f.Down != nil {
		source = nil // as it was last seen
	}
	if c := cmp.Or(in.unloggedCondition(primary), PurgeWarning(model.PurgedAt(in.View, in.View.Self, in.Policy.MaxReportAge), in.State, source, now)); c.ID != "" {
		out = append(out, c.Detail())
	}
	if f.Extensions.Err != "" {
		out = append(out, "the clone keeps the donor's plugins, because those installed on "+in.View.Self+" could not be listed: "+f.Extensions.Err)
	}
	if f.Primary == nil {
		return out
	}
	format := f.Primary.Observation.LogFormat
	if format == "" || format == "ROW" {
		return out
	}
	return append(out, fmt.Sprintf("%s logs statements (binlog_format=%s): replicas can lack rows without reporting an error, and can stop on temporary tables after a restart; set binlog_format=ROW to prevent both", primary, format))
}

// DonorFacts is what a candidate answered.
type DonorFacts struct {
	Node    string
	State   *model.PeerState
	Err     string
	Missing CheckResult // what this node needs of the primary's past and the candidate lacks
	Errant  CheckResult // what the candidate has and the primary lacks
	Purged  CheckResult // what the primary has purged and the candidate lacks
}
