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
	Self           state.Observation
	Down           *Down
	Primary        *model.PeerState // the primary's own answer
	PrimaryErr     string
	Errant         Answer       // GTIDs of this node that the primary does not have
	Strays         model.Strays // what these do, and those without data
	Unlogged       Answer       // what the primary can give to no replica, and this node lacks: see Input.unlogged
	Archive        Answer       // why these cannot be archived; asked only where the policy is to
	Local          Local        // what was made by SQL here alone
	Aside          Aside        // what a rollback would go back to; asked for one alone
	Wipe           Wipe         // asked for a rebuild that wipes first alone
	Provision      Provision    // asked for a rebuild that provisions alone
	Rejoin         Rejoining    // asked of a node that is to follow the primary alone
	Free           int64        // bytes free where the copy goes
	Need           int64        // bytes that must be free: the donor's data and the reserve
	SpaceAt        string       // " in " that place, where it is not beside the datadir
	SpaceErr       string
	Kept           []OldData // that take room there, newest first; asked for only where there is too little
	Memory         Answer    // why a private server would not fit beside the live one
	Staging        Answer    // why the copy cannot be exchanged with the datadir
	Closed         Answer    // why the rebuilt server would not come up closed to writers
	NextID         NextID
	Service        Answer // why mysqld could not be stopped and started
	Closable       Closable
	Repair         Answer // why single rows could not be repaired; asked where they may be
	AlreadyHasRows bool   // the failed transaction only adds rows that are here already, and removes what is gone
	Milder         Answer // what ends the fault, or keeps a copy from ending it; asked for some faults alone
	Extensions     Answer // why it is not known what schema mysql says of this node alone
	Account        Answer // why the rebuilt server could not log in at its source
	Encrypted      Answer // what is encrypted, and so cannot be carried
	Engines        Answer // tables that the method would bring over empty
	Donors         []DonorFacts
	DataBytes      int64 // estimate of the copy, 0: unknown
	Proven         model.Proven
	MethodWhy      map[string]string
	Methods        []string // those that fit, in the configured order
}

// Local are objects that only this node has: made here, as with sql_log_bin=0, or
// dropped at the primary since this node broke. Which of both cannot be told.
type Local struct {
	Objects []string
	Err     string // why it is not known; the zero Local was never asked
	Asked   bool
}

// Answer is the outcome of a question that may have stayed open. Text is the
// obstacle found, empty for none; Err says why it is not known. The zero
// Answer is a question that was never asked.
type Answer struct {
	Asked bool
	Text  string
	Err   string
}

// AnswerOf is an obstacle, or that there is none, or why it is not known.
func AnswerOf(obstacle string, err error) Answer {
	if err != nil {
		return Answer{Asked: true, Err: err.Error()}
	}
	return Answer{Asked: true, Text: obstacle}
}

// Open says why the answer is not known, empty where it is.
func (a Answer) Open() string {
	if !a.Asked && a.Err == "" {
		return "not checked"
	}
	return a.Err
}

// topic is what an Answer is about.
type topic struct {
	what string
	Answer
}

// obstacle is the first that is found or not known, empty where there is none.
func obstacle(topics ...topic) (why string, known bool) {
	for _, t := range topics {
		if open := t.Open(); open != "" {
			return fmt.Sprintf("the check for %q was inconclusive: %s", t.what, open), false
		}
		if t.Text != "" {
			return t.what + ": " + t.Text, true
		}
	}
	return "", true
}

// Down is a server that does not answer.
type Down struct {
	Since time.Time // when it last answered; zero: never to this sidecar
	// Dead is why it may not be taken for dead, or why too little is known of it.
	// Where there is no such reason, the facts are from earlier observations and
	// the server's files.
	Dead Answer
	// Untold says that its manager cannot tell a crash from a deliberate stop.
	Untold bool
}

// known says that there are facts of this node's own server.
func (f *Facts) known() bool {
	return f.Down == nil || f.Down.Dead.Open() == "" && f.Down.Dead.Text == ""
}

// warnings are of what no guard refuses, and an operator should know.
func (in Input) warnings(primary string, now time.Time) (out []string) {
	f := in.Facts
	source := f.Self.Source()
	if f.Down != nil {
		source = nil // as it was last seen
	}
	if c := cmp.Or(in.unloggedAt(primary), PurgeWarning(model.PurgedAt(in.View, in.View.Self, in.Policy.Fresh), in.State, source, now)); c.ID != "" {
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
	Missing Answer // what this node needs of the primary's past and the candidate lacks
	Errant  Answer // what the candidate has and the primary lacks
	Purged  Answer // what the primary has purged and the candidate lacks
}
