package model

import (
	"resilver/watchdog/state"
)

// Strays are the transactions that only this node has, by what they do. The zero
// Strays were not looked into: there are none, or nobody asked.
type Strays struct {
	GTIDs string
	// What names the tables whose rows they change, and their other statements; of
	// harmless ones all that they do.
	What []string
	// Harmless says that none changes rows or definitions, as FLUSH and ANALYZE
	// TABLE do not.
	Harmless bool
	// Waits is why harmless ones are an obstacle all the same: numbers of this
	// server would be given twice. WayOut is what ends that.
	Waits, WayOut string
	Err           string // why it is not known what they do: then they count as data
}

// Spared says that these may be left behind with the old datadir. Facts.Errant
// does not name them then.
func (s Strays) Spared() bool { return s.GTIDs != "" && s.Harmless && s.Waits == "" && s.Err == "" }

func (s Strays) Describe() string {
	what := Few(s.What)
	if s.Harmless {
		what = "no data changes (" + what + ")"
	}
	return s.GTIDs + ": " + what
}

// Doubt is what follows for a replica that replicates with them: nothing is done by itself,
// and reads go on. nil where there are none with data.
func (s Strays) Doubt(primary string, since state.Stamp) *state.Condition {
	if s.GTIDs == "" || s.Harmless && s.Err == "" {
		return nil
	}
	what := s.Describe()
	if s.Err != "" {
		what = s.GTIDs + "; their contents are unknown: " + s.Err
	}
	return &state.Condition{ID: state.OwnTransactions, Since: since, Node: primary, Quoted: what}
}
