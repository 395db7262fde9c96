package watchdog

import (
	"slices"
	"strings"
	"testing"
)

// TestNothingIsCopiedForAServerThatCannotBeClosed: the refusal names what is in
// the way, and the statement that ends it; a drill closes nothing.
func TestNothingIsCopiedForAServerThatCannotBeClosed(t *testing.T) {
	const held = "session 81 (root@localhost): a statement (SELECT), for 40s"
	for name, c := range map[string]struct {
		found   Closable
		drill   bool
		verdict Verdict // empty: not asked
		cure    string
	}{
		"nothing":        {found: Closable{Answer: none}, verdict: Pass},
		"not asked":      {verdict: Unknown, cure: "KILL"},
		"known session":  {found: Closable{Answer: AnswerOf(held, nil), Kill: []uint64{81, 90}}, verdict: Fail, cure: "`KILL 81`, `KILL 90` on db2"},
		"one of several": {found: Closable{Answer: AnswerOf(held, nil)}, verdict: Fail, cure: "do not kill sessions by guessing"},
		"drill":          {found: Closable{Answer: AnswerOf(held, nil)}, drill: true},
	} {
		in := broken()
		in.Facts.Closable, in.Drill = c.found, c.drill
		d := Decide(in, now)
		i := slices.IndexFunc(d.Guards, func(g Guard) bool { return g.ID == "closable" })
		if i < 0 {
			if c.verdict != "" {
				t.Errorf("%s: not asked", name)
			}
			continue
		}
		g := d.Guards[i]
		if g.Verdict != c.verdict || !strings.Contains(g.Cure, c.cure) || c.verdict == Fail && (g.Reason != held || d.WouldAct) {
			t.Errorf("%s: would act %t, %+v", name, d.WouldAct, g)
		}
	}
	if SpecOf("closable").CheckedAt&BeforeClosing == 0 {
		t.Error("it is not asked again when the copy is ready")
	}
}
