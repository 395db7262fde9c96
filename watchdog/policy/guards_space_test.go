package policy_test

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
)

// TestSpaceRefusalNamesOldDatadirs expects their size and age in readable units, and the command that removes them.
func TestSpaceRefusalNamesOldDatadirs(t *testing.T) {
	in := Broken()
	in.Facts.FreeBytes, in.Facts.RequiredBytes = 100<<30, 135<<30
	in.Facts.OldDatadirs = []policy.OldDatadir{
		{Path: "/var/lib/mysql.resilver/old/r2", Since: Now.Add(-3 * 24 * time.Hour), Bytes: 101 << 30, KeptAsLast: true},
		{Path: "/var/lib/mysql.resilver/old/r1", Since: Now.Add(-5 * time.Hour), Bytes: 2 << 30, SizeIncomplete: true, UniqueDataReason: "objects made there alone: table a.b"},
	}
	space := func() model.Guard {
		for _, g := range policy.Decide(in, Now).Guards {
			if g.ID == "disk-space" {
				return g
			}
		}
		t.Fatal("it was not asked")
		return model.Guard{}
	}
	g := space()
	for text, wants := range map[string][]string{
		g.Value: {"100.0 GiB free"}, g.Want: {"at least 135.0 GiB"},
		g.Reason: {"35.0 GiB more is needed", "/old/r2, kept for 3 days, uses 101.0 GiB", "/old/r1, kept for 5 hours, uses more than 2.0 GiB and may hold the only copy of some data: objects made there alone: table a.b"},
		g.Hint: {"`rm -rf /var/lib/mysql.resilver/old/r2 /var/lib/mysql.resilver/old/r1`", "/old/r1 may hold the only copy of some data",
			"quarantine.keep_last: false"},
	} {
		for _, want := range wants {
			if !strings.Contains(text, want) {
				t.Errorf("%q lacks %q", text, want)
			}
		}
	}
	in.Facts.OldDatadirs[0].Path, in.Facts.OldDatadirs[0].UniqueDataReason = "/srv/my sql.resilver/old/r2", "transactions"
	for _, want := range []string{"`rm -rf '/srv/my sql.resilver/old/r2' /var/", "/old/r2' may hold the only copy", "/old/r1 may hold the only copy"} {
		if g := space(); !strings.Contains(g.Hint, want) {
			t.Errorf("%q lacks %q", g.Hint, want)
		}
	}
	in.Facts.RequiredBytes, in.Facts.OldDatadirs[1].SizeIncomplete = 400<<30, false
	if g := space(); g.Hint != policy.GuardHintForNode("disk-space", "db2") || !strings.Contains(g.Reason, "/old/r2") {
		t.Errorf("old data that are not enough: %+v", g)
	}
	in.Facts.OldDatadirs = nil
	if g := space(); g.Verdict != model.Fail || g.Hint != policy.GuardHintForNode("disk-space", "db2") || strings.Contains(g.Reason, ";") {
		t.Errorf("without old data: %+v", g)
	}
	in.Facts.FreeBytes = in.Facts.RequiredBytes
	if g := space(); g.Verdict != model.Pass || g.Reason != "" || g.Hint != "" {
		t.Errorf("with room: %+v", g)
	}
}

// TestSpaceHintFitsTheOldDatadir expects quarantine.keep_last to be suggested only if it would free the space.
func TestSpaceHintFitsTheOldDatadir(t *testing.T) {
	const setKey, removed = "set `quarantine.keep_last: false`", "resilver removes it"
	tomorrow := Now.Add(20 * time.Hour)
	for name, c := range map[string]struct {
		old        policy.OldDatadir
		plannedFor time.Time
		says       string
		passes     bool
	}{
		"kept for a rollback":         {old: policy.OldDatadir{KeptAsLast: true}, says: setKey},
		"unique data":                 {old: policy.OldDatadir{UniqueDataReason: "errant transactions"}},
		"expires later":               {old: policy.OldDatadir{Expires: tomorrow}, says: removed},
		"expires after the next slot": {old: policy.OldDatadir{Expires: tomorrow}, plannedFor: Now.Add(time.Hour), says: removed},
		"expires before it":           {old: policy.OldDatadir{Expires: tomorrow}, plannedFor: Now.Add(23 * time.Hour), passes: true},
		"should have expired":         {old: policy.OldDatadir{Expires: Now.Add(-time.Hour)}, plannedFor: tomorrow},
	} {
		in := backupInput()
		c.old.Path, c.old.Bytes = "/old/r1", 100
		in.Facts.FreeBytes, in.Facts.RequiredBytes, in.Facts.OldDatadirs = 50, 135, []policy.OldDatadir{c.old}
		in.PlannedFor = c.plannedFor
		d := policy.Decide(in, Now)
		if d.WouldAct != c.passes {
			t.Fatalf("%s: failing: %s", name, failingGuards(in))
		}
		for _, g := range model.Failing(d.Guards) {
			for _, text := range []string{setKey, removed} {
				if strings.Contains(g.Hint, text) != (text == c.says) || !strings.Contains(g.Hint, "`rm -rf /old/r1`") {
					t.Errorf("%s: %s", name, g.Hint)
				}
			}
		}
	}
}
