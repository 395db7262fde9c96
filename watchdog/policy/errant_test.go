package policy_test

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestStrays: what only this node has passes where it is known to hold no data,
// whatever the policy is; else the refusal says what it is, and a way out.
func TestStrays(t *testing.T) {
	const set = "uuid-db2:1-3"
	idle := model.Strays{GTIDs: set, What: []string{"FLUSH TABLES", "ANALYZE TABLE lab.t"}, Harmless: true}
	data := model.Strays{GTIDs: set, What: []string{"rows of lab.t", "CREATE TABLE lab.u"}}
	waits, unread := idle, model.Strays{GTIDs: set, Err: "no mysqlbinlog"}
	waits.Waits, waits.WayOut = "numbers twice", "number further"
	ahead := data
	ahead.Waits, ahead.WayOut = waits.Waits, waits.WayOut
	for name, c := range map[string]struct {
		errant         string
		strays         model.Strays
		archive        policy.Answer // asked: the policy is to archive
		verdict        model.Verdict
		says, endsWith string
	}{
		"none":                           {"", model.Strays{}, policy.Answer{}, model.Pass, "none", ""},
		"without data":                   {"", idle, policy.Answer{}, model.Pass, set + ": no data changes (ANALYZE TABLE lab.t, FLUSH TABLES)", ""},
		"without data, by policy":        {"", idle, policy.AnswerOf("", nil), model.Pass, "no data changes", ""},
		"with data":                      {set, data, policy.Answer{}, model.Fail, "db2 has errant transactions: " + set + ": CREATE TABLE lab.u, rows of lab.t", "policy.errant=archive"},
		"with data, archived":            {set, data, policy.AnswerOf("", nil), model.Pass, "rows of lab.t, to be archived", ""},
		"with data, not to be archived":  {set, data, policy.AnswerOf("purged", nil), model.Fail, "rows of lab.t cannot be archived: purged", "policy.errant=archive"},
		"not read":                       {set, unread, policy.Answer{}, model.Fail, "assumes that they change data: no mysqlbinlog", "policy.errant=archive"},
		"more than was looked into":      {set + ":7", idle, policy.Answer{}, model.Fail, set + ":7", "policy.errant=archive"},
		"its numbers would be reused":    {set, waits, policy.Answer{}, model.Fail, "numbers twice", "number further"},
		"those of data":                  {set, ahead, policy.Answer{}, model.Fail, "rows of lab.t", "policy.errant=archive"},
		"those of data to be archived":   {set, ahead, policy.AnswerOf(ahead.Waits, nil), model.Fail, "numbers twice", "number further"},
		"without data, and more unknown": {"?", idle, policy.Answer{}, model.Unknown, "no answer", ""},
	} {
		in := Broken()
		in.Facts.Errant, in.Facts.Strays = policy.AnswerOf(c.errant, nil), c.strays
		if c.errant == "?" {
			in.Facts.Errant = policy.Answer{Err: "no answer"}
		}
		in.Policy, in.Facts.Archive = in.Policy.Archiving(c.archive.Asked), c.archive
		guards := policy.Decide(in, Now).Guards
		g := guards[slices.IndexFunc(guards, func(g model.Guard) bool { return g.ID == "errant" })]
		if g.Verdict != c.verdict || !strings.Contains(g.Value+g.Reason, c.says) || !strings.Contains(g.Cure, c.endsWith) {
			t.Errorf("%s: %+v", name, g)
		}
	}
}

// TestErrantIsCurable: an applier that stands behind a transaction of the
// server's own is cured by a copy, but only where that transaction was found.
func TestErrantIsCurable(t *testing.T) {
	for name, c := range map[string]struct {
		errant policy.Answer
		strays model.Strays
		want   string // the guards that fail
	}{
		"without data":      {policy.AnswerOf("", nil), model.Strays{GTIDs: "0-2-9", What: []string{"FLUSH TABLES"}, Harmless: true}, ""},
		"with data":         {policy.AnswerOf("0-2-9", nil), model.Strays{GTIDs: "0-2-9", What: []string{"rows of lab.t"}}, "errant "},
		"nothing was found": {policy.AnswerOf("", nil), model.Strays{}, "fixable-by-rebuild "},
		"not known":         {policy.Answer{Err: "no answer"}, model.Strays{}, "errant "},
	} {
		in := Broken()
		in.State = InState(state.Errant)
		in.Facts.Errant, in.Facts.Strays = c.errant, c.strays
		d := policy.Decide(in, Now)
		if got := policy.IDsOf(model.Failing(d.Guards)); got != c.want || d.WouldAct != (c.want == "") {
			t.Errorf("%s: %q fail, want %q, would act %t", name, got, c.want, d.WouldAct)
		}
		in.Facts = nil
		if d := policy.Decide(in, Now); d.Rung != state.RungRebuild || len(model.Failing(d.Guards)) > 0 {
			t.Errorf("%s: at a first look %s, %v", name, d.Rung, model.Failing(d.Guards))
		}
	}
}

// TestOnlyTransactionsWithDataAreADoubt: FLUSH on a replica keeps nobody from relying on it.
func TestOnlyTransactionsWithDataAreADoubt(t *testing.T) {
	for harmless, want := range map[bool]bool{false: true, true: false} {
		d := model.Strays{GTIDs: "u2:1", What: []string{"a.b"}, Harmless: harmless}.Doubt("db1", state.Stamp{})
		if (d != nil) != want || want && d.ID != state.OwnTransactions {
			t.Errorf("harmless %t: %+v", harmless, d)
		}
	}
}
