package watchdog

import (
	"regexp"
	"strings"
	"testing"
)

func TestLinksBecomeNamesOfPages(t *testing.T) {
	got := unlinked("see [a dead server](modes.md#a-dead-server), [errant.md](errant.md) and [it](#here)")
	if want := "see a dead server (docs/modes.md), docs/errant.md and it (docs/guards.md)"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestNoRefusalWithoutAWayOut: whatever refuses names the command or the setting
// that ends it, or that it passes by itself; or that it never does.
func TestNoRefusalWithoutAWayOut(t *testing.T) {
	way := regexp.MustCompile("`[^`]+`|^wait|resilver never")
	for _, id := range GuardIDs() {
		if cure := CureOf(id); !way.MatchString(cure) || strings.Contains(cure, "](") {
			t.Errorf("%s: %q", id, cure)
		}
	}
	for _, c := range refusals() {
		in := broken()
		c.spoil(&in)
		for _, g := range Decide(in, now).Guards {
			if (g.Verdict == Pass) != (g.Cure == "") || g.Verdict != Pass && (!way.MatchString(g.Cure) || g.Reason == "") {
				t.Errorf("%s: guard %s %ss for %q and names as the way out: %q", c.name, g.ID, g.Verdict, g.Reason, g.Cure)
			}
		}
	}
}

// Status shows these texts on other hosts, where "here" would send the operator to the wrong one.
func TestRefusalsNameTheNode(t *testing.T) {
	vague := regexp.MustCompile(`\bhere\b|this node|affected node|\{node\}`)
	for _, c := range refusals() {
		in := broken()
		c.spoil(&in)

		for _, g := range Failing(Decide(in, now).Guards) {
			if vague.MatchString(g.Reason) || vague.MatchString(g.Cure) {
				t.Errorf("%s: guard %s: reason %q, fix %q", c.name, g.ID, g.Reason, g.Cure)
			}
		}
	}
}
