package watchdog

import (
	"cmp"
	"slices"
	"strings"
)

// ErrorText is what the manual says of an error number.
type ErrorText struct {
	Errno    int
	Thread   string // receiver | applier
	Engine   string // empty: both
	Text     string // what the message holds, where the number alone does not tell
	When     string
	Reason   ID
	Observed bool // brought about on a real server
}

// ErrorTexts are the manual's rows, by number.
func ErrorTexts() []ErrorText {
	var out []ErrorText
	for _, r := range errorTable() {
		out = append(out, ErrorText{r.errno, string(r.at), r.engine, r.text, r.when, r.reason, r.seen})
	}
	slices.SortStableFunc(out, func(a, b ErrorText) int {
		return cmp.Or(cmp.Compare(a.Errno, b.Errno), strings.Compare(a.Thread, b.Thread), strings.Compare(a.Engine, b.Engine))
	})
	return out
}

// ReasonText is what the manual says of a reason for which replication stands still.
type ReasonText struct {
	Reason ID
	Class  Class
	Cures  []Rung
	Way    string
}

// ReasonTexts are the manual's rows, the graver the later.
func ReasonTexts() []ReasonText {
	var out []ReasonText
	for _, r := range table {
		if r.id.Is(OfThread | OfMachine) {
			out = append(out, ReasonText{r.id, r.class, r.cures, r.way})
		}
	}
	return out
}
