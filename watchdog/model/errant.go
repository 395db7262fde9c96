package model

import (
	"resilver/watchdog/state"
)

// ErrantTransactions are the transactions that only this node has, by what they do. The zero
// ErrantTransactions were not looked into: there are none, or nobody asked.
type ErrantTransactions struct {
	GTIDs string
	// Changes names the tables whose rows they change, and their other statements; of
	// harmless ones all that they do.
	Changes []string
	// Harmless says that none changes rows or definitions, as FLUSH and ANALYZE
	// TABLE do not.
	Harmless bool
	// BlockReason is why harmless ones are an obstacle all the same: numbers of this
	// server would be given twice. Hint is what ends that.
	BlockReason, Hint string
	Err               string // why it is not known what they do: then they count as data
}

// Discardable says that these may be left behind with the old datadir. Facts.Errant
// does not name them then.
func (s ErrantTransactions) Discardable() bool {
	return s.GTIDs != "" && s.Harmless && s.BlockReason == "" && s.Err == ""
}

func (s ErrantTransactions) Describe() string {
	what := AbbreviateList(s.Changes)
	if s.Harmless {
		what = "no data changes (" + what + ")"
	}
	return s.GTIDs + ": " + what
}

// DataCondition is what follows for a replica that replicates with them: nothing is done by itself,
// and reads go on. nil where there are none with data.
func (s ErrantTransactions) DataCondition(primary string, since state.Stamp) *state.Condition {
	if s.GTIDs == "" || s.Harmless && s.Err == "" {
		return nil
	}
	what := s.Describe()
	if s.Err != "" {
		what = s.GTIDs + "; their contents are unknown: " + s.Err
	}
	return &state.Condition{ID: state.ErrantTransactions, Since: since, Node: primary, Quoted: what}
}
