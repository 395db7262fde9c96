package rebuild

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/healing/archive"
	"resilver/healing/journal"
	"resilver/healing/mysqld"
	"resilver/healing/statedir"
	"resilver/healing/survey"
	"resilver/watchdog/state"
)

// runes compares sets of letters; it stands for a server's arithmetic.
type runes struct{}

func (runes) GTIDSubtract(_ context.Context, a, b string) (string, error) {
	if a == "?" {
		return "", errSilent
	}
	return strings.Join(slices.DeleteFunc(strings.Split(a, ""), func(s string) bool { return strings.Contains(b, s) }), ""), nil
}

func (runes) GTIDUnion(_ context.Context, a, b string) (string, error) { return a + b, nil }

func (l runes) GTIDBeyond(ctx context.Context, set string, _ uint32, primary state.Observation) (string, error) {
	return l.GTIDSubtract(ctx, set, primary.Executed)
}

var errSilent = errors.New("no answer")

// TestTrapR6RulesOfStop: each rule refuses by itself, with what
// it is about, and an answer that cannot be had is no yes.
func TestTrapR6RulesOfStop(t *testing.T) {
	const (
		only   = "this node holds transactions that neither the copy nor the primary has: "
		purged = "the primary has purged logs that the new server would need: "
		beyond = "the copy has transactions that the primary does not have: "
		donor  = "the copy may have transactions of the donor that the primary does not have: "
	)
	for name, c := range map[string]struct {
		own, copied, archived, executed, purged string
		spared                                  string // without data
		donated                                 string // by a donor whose copy does not say what it wrote itself
		old                                     string // the rebuild whose datadir a rollback brings back
		want                                    string
	}{
		"nothing is lost":                    {own: "ab", copied: "abc", executed: "abcd", purged: "ab"},
		"the copy is behind this node":       {own: "abc", copied: "ab", executed: "abc", purged: "a"},
		"only here":                          {own: "abx", copied: "ab", executed: "abc", purged: "a", want: only + "x"},
		"only here, and archived":            {own: "abx", copied: "ab", archived: "x", executed: "abc", purged: "a"},
		"only here, one archived":            {own: "abxy", copied: "ab", archived: "x", executed: "abc", purged: "a", want: only + "y"},
		"only here, and without data":        {own: "abx", copied: "ab", spared: "x", executed: "abc", purged: "a"},
		"only here, one without data":        {own: "abxy", copied: "ab", spared: "x", executed: "abc", purged: "a", want: only + "y"},
		"the copy has it, the primary not":   {own: "abx", copied: "abx", executed: "abc", purged: "a", want: beyond + "x"},
		"purged since the copy":              {own: "ab", copied: "ab", executed: "abcd", purged: "abc", want: purged + "c"},
		"purged, and this node has it":       {own: "abc", copied: "ab", executed: "abcd", purged: "abc", want: purged + "c"},
		"the donor was errant":               {own: "ab", copied: "abe", executed: "abcd", purged: "a", want: beyond + "e"},
		"the donor has it, the copy may":     {own: "ab", copied: "ab", donated: "abcs", executed: "abcd", purged: "a", want: donor + "s"},
		"the donor is ahead of its copy":     {own: "ab", copied: "ab", donated: "abcd", executed: "abcd", purged: "a"},
		"the donor's cannot be asked":        {own: "ab", copied: "ab", donated: "?", executed: "abcd", purged: "a", want: errSilent.Error()},
		"another primary never had it":       {own: "ab", copied: "abc", executed: "abd", purged: "a", want: beyond + "c"},
		"the old server had it before":       {own: "ab", copied: "abe", executed: "abcd", purged: "a", old: "r0"},
		"the old server lacks what is gone":  {own: "ab", copied: "a", executed: "abcd", purged: "ab", old: "r0", want: "the primary has purged logs that the old server would need: b"},
		"the old server and what this wrote": {own: "abx", copied: "a", executed: "ab", purged: "a", old: "r0", want: only + "x"},
		"this node cannot be asked":          {own: "?", copied: "ab", executed: "abc", purged: "a", want: errSilent.Error()},
		"what is purged cannot be asked":     {own: "ab", copied: "ab", executed: "abc", purged: "?", want: errSilent.Error()},
		"the copy cannot be asked":           {own: "ab", copied: "?", executed: "abc", purged: "", want: errSilent.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			r := &Rebuild{o: &Options{}, j: journal.Journal{Executed: c.copied, Old: c.old}, archived: archive.Manifest{GTIDs: c.archived}, spared: spared{gtids: c.spared}, donated: c.donated}
			err := r.rules(t.Context(), runes{}, c.own, 2, state.Observation{Executed: c.executed, Purged: c.purged})
			got := ""
			if err != nil {
				got = err.Error()
			}
			if got != c.want {
				t.Errorf("%q, want %q", got, c.want)
			}
			var lost *onlyHereError
			if errors.As(err, &lost) != strings.HasPrefix(c.want, only) {
				t.Errorf("only here: %v", err) // what policy.errant: archive goes by
			}
		})
	}
}

// ran is a server whose data lie in a directory.
type ran string

func (r ran) Last() (mysqld.Last, error) { return mysqld.Last{Datadir: string(r)}, nil }

// TestInvariant9StopKnowsWhatNumbersHide: the primary, and the copy, have written past what was
// found here before, and have it not. Only once it is archived may the swap go on.
func TestInvariant9StopKnowsWhatNumbersHide(t *testing.T) {
	stateDir, dir := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ibdata1"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	last, _ := ran(dir).Last()
	if err := statedir.Store(filepath.Join(stateDir, "own.json"), map[string]survey.Errant{last.Data(): {GTIDs: "x", Executed: "a"}}); err != nil {
		t.Fatal(err)
	}
	r := &Rebuild{o: &Options{Options: survey.Options{Instance: mysqld.Instance{StateDir: stateDir, Known: ran(dir)}}}, j: journal.Journal{Executed: "abx"}}
	primary := state.Observation{Flavor: "mariadb", Executed: "abxy"}
	var lost *onlyHereError
	if err := r.rules(t.Context(), runes{}, "abx", 2, primary); !errors.As(err, &lost) || lost.set != "x" {
		t.Errorf("before it is archived: %v", err)
	}
	r.archived.GTIDs = "x"
	if err := r.rules(t.Context(), runes{}, "abx", 2, primary); err != nil {
		t.Errorf("afterwards: %v", err)
	}
}
