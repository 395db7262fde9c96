package state

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// allowedUses lists the uses of a replica that a state allows.
func allowedUses(s State) string {
	var may []string
	for i, word := range []string{"read", "write", "count", "give", "rely", "lead", "prefer"} {
		if s.May(Use(1<<i)) == Yes {
			may = append(may, word)
		}
	}
	return strings.Join(may, " ")
}

func TestUsesThatEachConditionForbids(t *testing.T) {
	for id, want := range map[ID]string{
		LeftoverSource:       "read write count give rely lead prefer",
		Lagging:              "read write give rely lead prefer",
		NoProgress:           "read write give lead prefer",
		Recovering:           "read write give lead prefer",
		RowsExtra:            "read write count rely lead prefer",
		ErrantTransactions:   "read write count give lead prefer",
		RowsDifferOnSeveral:  "read write count lead prefer",
		RowsUnverified:       "read write count lead prefer",
		RowsDiffer:           "read write count lead",
		ObjectsMissing:       "read write lead",
		Filtered:             "read write count lead",
		Delayed:              "read write count rely lead",
		HistoryLost:          "read write prefer",
		DiscardedHistory:     "read write prefer",
		RepairUnfinished:     "write prefer",
		OtherSource:          "read write count give prefer",
		SecondWriter:         "read write prefer",
		RestartedWritable:    "read prefer",
		SourceUnreachable:    "read write lead prefer",
		AccessDenied:         "read write lead",
		NotReplicating:       "write prefer",
		ProbeTimedOut:        "read write lead",
		Rebuilding:           "read write rely prefer",
		Drilling:             "read write count rely lead prefer",
		Offline:              "",
		ServerDown:           "",
		WipedFirst:           "",
		"of a later release": "",
	} {
		if got := allowedUses(State{Role: RoleReplica, Direct: true}.With(Condition{ID: id})); got != want {
			t.Errorf("%s: %q, want %q", id, got, want)
		}
	}
}

// TestSeverityFollowsSourceOrder catches a row that refers to another row's variable, which makes Go initialise it out
// of order.
func TestSeverityFollowsSourceOrder(t *testing.T) {
	source, err := os.ReadFile("conditiontable.go")
	if err != nil {
		t.Fatal(err)
	}
	lines := regexp.MustCompile(`= register\(conditionSpec\{\s+id: +"([^"]+)"`).FindAllSubmatch(source, -1)
	if len(lines) != len(conditionTable) || len(severities) != len(conditionTable) {
		t.Fatalf("%d lines, %d rows, of %d ids", len(lines), len(conditionTable), len(severities))
	}
	for i, line := range lines {
		if id := ID(line[1]); id.severity() != i {
			t.Errorf("%s stands in line %d of the table, and has place %d", id, i, id.severity())
		}
	}
}

// TestConditionTableIsConsistent checks that traits match the class, and that no receiver error or setting leads to a
// rebuild, except for purged binary logs and damaged local files.
func TestConditionTableIsConsistent(t *testing.T) {
	for _, r := range conditionTable {
		if r.class != noClass && !slices.Contains(Classes(), r.class) || r.reason != sameAsID && r.reason != noReason && r.reason.reason() != r.reason {
			t.Errorf("%s is offered as %s (%s)", r.id, r.class, r.reason)
		}
		if r.id.Is(NeedsCopy) != r.class.NeedsRebuild() || r.id.Is(LoginFault) != (r.class == ClassCredential) || r.id.Is(Dead) && r.class != ClassUnreachable {
			t.Errorf("%s is %s, and its traits say otherwise", r.id, r.class)
		}
		if i := slices.Index(r.remedies, RemedyRebuild); i >= 0 && i != len(r.remedies)-1 {
			t.Errorf("%s: a copy is the last cure: %v", r.id, r.remedies)
		}
		if !r.id.Is(ThreadFault) {
			continue
		}
		if copies := slices.Contains(r.remedies, RemedyRebuild); copies != (r.class.NeedsRebuild() || r.class == ClassRelayLog) || r.hint == "" {
			t.Errorf("%s is %s; a copy may cure it: %t, else %q", r.id, r.class, copies, r.hint)
		}
		if r.forbids&forbiddenWithoutSource != forbiddenWithoutSource {
			t.Errorf("%s leaves data to a replica that does not replicate", r.id)
		}
	}
}
