package policy_test

import (
	"regexp"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

func TestLinksInHintsBecomePageNames(t *testing.T) {
	got := policy.Unlinked("see [a dead server](modes.md#a-dead-server), [errant.md](errant.md) and [it](#here)")
	if want := "see a dead server (docs/modes.md), docs/errant.md and it (docs/guards.md)"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestEveryRefusalSaysHowToFixIt accepts a command, a setting, or the statement that the refusal clears automatically
// or never.
func TestEveryRefusalSaysHowToFixIt(t *testing.T) {
	way := regexp.MustCompile("`[^`]+`|^wait|resilver never")
	for _, id := range policy.GuardIDs() {
		if cure := policy.GuardHint(id); !way.MatchString(cure) || strings.Contains(cure, "](") {
			t.Errorf("%s: %q", id, cure)
		}
	}
	for _, c := range Refusals() {
		in := Broken()
		c.Change(&in)
		for _, g := range policy.Decide(in, Now).Guards {
			if (g.Verdict == model.Pass) != (g.Hint == "") || g.Verdict != model.Pass && (!way.MatchString(g.Hint) || g.Reason == "") {
				t.Errorf("%s: guard %s %ss for %q and names as the way out: %q", c.Name, g.ID, g.Verdict, g.Reason, g.Hint)
			}
		}
	}
}

// Status shows these texts on other hosts, where "here" would send the operator to the wrong one.
func TestRefusalsNameTheNode(t *testing.T) {
	vague := regexp.MustCompile(`\bhere\b|this node|affected node|\{node\}`)
	for _, c := range Refusals() {
		in := Broken()
		c.Change(&in)

		for _, g := range model.Failing(policy.Decide(in, Now).Guards) {
			if vague.MatchString(g.Reason) || vague.MatchString(g.Hint) {
				t.Errorf("%s: guard %s: reason %q, fix %q", c.Name, g.ID, g.Reason, g.Hint)
			}
		}
	}
}

// An override must repeat the refused command with its flags, or the operator would start something else.
func TestRefusalAdvisesTheRequestedCommand(t *testing.T) {
	for want, req := range map[string]policy.RebuildRequest{
		"resilver rebuild --override breaker":                           {Manual: true},
		"resilver rebuild --override cooldown --override breaker":       {Manual: true, Override: []string{"cooldown"}},
		"resilver rebuild --from db3 --method clone --override breaker": {Manual: true, From: "db3", Method: "clone"},
		"resilver rebuild --wipe-first --override breaker":              {Manual: true, WipeFirst: true},
		"resilver rebuild --provision --override breaker":               {Manual: true, Kind: state.KindProvision},
		"resilver drill --override breaker":                             {Manual: true, Kind: state.KindDrill},
	} {
		in := Broken()
		in.RebuildRequest = req
		in.Lease.Breaker.Open = true

		if hint := hintOf(policy.Decide(in, Now), "breaker"); !strings.Contains(hint, "`"+want+"` on db2") {
			t.Errorf("want %q in %q", want, hint)
		}
	}

	rollback := policy.RebuildRequest{Manual: true, Kind: state.KindRollback}
	if hint := rollback.GuardHint("local-objects", "db2"); !strings.Contains(hint, "`resilver rollback --override local-objects`") {
		t.Error(hint)
	}
}

func hintOf(d model.Decision, id string) string {
	for _, g := range d.Guards {
		if g.ID == id {
			return g.Hint
		}
	}
	return ""
}
