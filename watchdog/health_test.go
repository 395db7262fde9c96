package watchdog

import (
	"go/ast"
	"go/parser"
	"go/token"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// TestWhatAFlawForbids: each reason by each question. Letters are what the node may do:
// serve reads, count among those that serve, give a copy, be relied on by who removes data
// elsewhere, lead, and lead only where no other replica is better.
func TestWhatAFlawForbids(t *testing.T) {
	for reason, want := range map[string]string{
		"":                   "serve count give rely lead",
		ReasonLag:            "serve count give rely lead",
		ReasonSourceLeft:     "serve count give rely lead",
		ReasonNoProgress:     "serve count give lead",
		ReasonRowsSurplus:    "serve count rely lead",
		ReasonErrant:         "serve count give lead",
		ReasonRowsAlike:      "serve count lead",
		ReasonRowsUnproven:   "serve count lead",
		ReasonRowsDiffer:     "serve count step-in",
		ReasonObjectsMissing: "serve step-in",
		doubtFiltered:        "serve count give step-in",
		doubtDelayed:         "serve count give rely step-in",
		ReasonHistoryLost:    "serve count",
		ReasonOtherHistory:   "serve count",
		ReasonHalfRepaired:   "count",
		ReasonFormerPrimary:  "serve",
		ReasonOtherSource:    "serve count give",
		ReasonLeftClosed:     "serve give",
		ReasonWiped:          "",
		// Where replication stands still, its class and threads say the rest.
		ReasonRowMissing:        "serve count give lead",
		ReasonSourceUnreachable: "serve count give lead",
		ReasonDiskFull:          "serve count give lead",
		ReasonServerDown:        "serve count give lead",
		"of a later release":    "serve count",
	} {
		f, may := FlawOf(reason), ""
		for _, q := range []struct {
			word string
			yes  bool
		}{{"serve", f.MayServe()}, {"count", f.Counts()}, {"give", f.MayGive()}, {"rely", f.Reliable()}, {"lead", f.MayLead()}, {"step-in", f.MayStepIn() && !f.MayLead()}} {
			if q.yes {
				may += " " + q.word
			}
		}
		if may = strings.TrimSpace(may); may != want {
			t.Errorf("%q: %s, want %s", reason, may, want)
		}
		if f.Words == "" && f.unfit != 0 {
			t.Errorf("%q: nobody is told why", reason)
		}
	}
}

// TestEveryReasonIsJudged: whoever adds a reason has to say what it means for a node's data.
func TestEveryReasonIsJudged(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "reasons.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	ast.Inspect(file, func(n ast.Node) bool {
		if text, ok := n.(*ast.BasicLit); ok {
			reason, err := strconv.Unquote(text.Value)
			if found++; err != nil || FlawOf(reason) == FlawOf("of a later release") {
				t.Errorf("%s is neither among flaws nor among the reasons for which replication stands still: %v", text.Value, err)
			}
		}
		return true
	})
	if found < 50 {
		t.Errorf("%d reasons were found", found)
	}
}

// TestGravest: a comparison that is still under way hides no table that is missing.
func TestGravest(t *testing.T) {
	of := func(reason string) *Doubt { return &Doubt{Reason: reason} }
	unproven, missing, differ, lost := of(ReasonRowsUnproven), of(ReasonObjectsMissing), of(ReasonRowsDiffer), of(ReasonHistoryLost)
	lost.Class = ClassUnknown
	for name, c := range map[string]struct {
		found []*Doubt
		want  *Doubt
	}{
		"nothing":             {[]*Doubt{nil, nil}, nil},
		"only a comparison":   {[]*Doubt{nil, unproven, nil, of(ReasonRowsSurplus)}, unproven},
		"rows that do differ": {[]*Doubt{nil, unproven, nil, differ}, differ},
		"a table beside them": {[]*Doubt{nil, unproven, differ, missing}, missing},
		"history before all":  {[]*Doubt{unproven, missing, lost}, lost},
	} {
		if got := Gravest(c.found...); got != c.want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

// TestNotWhole: where old data are let go for a node, it must serve, and nobody may doubt
// its data.
func TestNotWhole(t *testing.T) {
	up := Observation{Reachable: true}
	for name, c := range map[string]struct {
		obs  Observation
		diag Diagnosis
		want string
	}{
		"healthy":               {up, Diagnosis{Class: ClassHealthy}, ""},
		"behind":                {up, Diagnosis{Class: ClassLagging, Reason: ReasonLag}, ""},
		"rows of its own":       {up, Diagnosis{Class: ClassHealthy, Reason: ReasonRowsSurplus}, ""},
		"stands still":          {up, Diagnosis{Class: ClassLagging, Reason: ReasonNoProgress}, "applied nothing"},
		"history lost":          {up, Diagnosis{Class: ClassHealthy, Reason: ReasonHistoryLost}, "another history"},
		"a primary's full disk": {up, Diagnosis{Class: ClassHealthy, Reason: ReasonDiskFull}, "not well (disk-full)"},
		"broken":                {up, Diagnosis{Class: ClassDivergent}, "is divergent"},
		"closed":                {Observation{Reachable: true, OfflineMode: true}, Diagnosis{Class: ClassHealthy}, "closed to clients"},
		"does not answer":       {Observation{}, Diagnosis{Class: ClassHealthy}, "does not answer"},
		"not diagnosed":         {up, Diagnosis{}, "not diagnosed yet"},
	} {
		if got := NotWhole(&c.obs, &c.diag); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// TestNoCandidateThatLacksData: also once the primary is gone, when that is all that the
// diagnosis says. Where the other replica has the same flaw, one of them has to do, unless an
// operator has not said yet which data count, or has given these up.
func TestNoCandidateThatLacksData(t *testing.T) {
	filtered, delayed := func(s *SourceStatus) { s.Filters = "replicate-do-db=a" }, func(s *SourceStatus) { s.Delay = time.Hour }
	for _, c := range []struct {
		found  string
		source func(*SourceStatus)
		want   string // beside a better replica
		alike  string // beside one with the same flaw
	}{
		{"", nil, "", ""},
		{ReasonRowsSurplus, nil, "", ""},
		{ReasonRowsUnproven, nil, "", ""},
		{ReasonErrant, nil, "", ""},
		{ReasonObjectsMissing, nil, "lacks tables, indexes or routines of the primary (objects-missing): make db3 the primary", ""},
		{ReasonRowsDiffer, nil, "not the primary's (rows-differ): make db3 the primary", ""},
		{"", filtered, "has replication filters, so its data are not whole (filtered): make db3 the primary", ""},
		{"", delayed, "behind on purpose (delayed): make db3 the primary", ""},
		{ReasonHistoryLost, filtered, "another history", "another history"},
		{ReasonOtherHistory, nil, "given up", "given up"},
	} {
		var nodes map[string]NodeView
		l := pairOf("db2", func(known map[string]NodeView) { nodes = known })
		l.o.Doubt = func() *Doubt {
			if c.found == "" {
				return nil
			}
			d := &Doubt{Reason: c.found, Detail: "secret"}
			if !FlawOf(c.found).MayStepIn() {
				d.Class = ClassUnknown
			}
			return d
		}
		known := &formerLoop{}
		l.o.Leases, l.o.Healer, l.o.Proven, l.o.Logger, l.o.Log = known, known, fixed(Proven(nil)), slog.New(slog.DiscardHandler), fixed("binlog.000001")
		for _, away := range []bool{false, true} {
			obs := l.obs
			obs.Sources = slices.Clone(obs.Sources)
			obs.Sources[0].UUID = "one"
			if c.source != nil {
				c.source(&obs.Sources[0])
			}
			if away {
				obs.Sources[0].Receiver = ThreadStatus{Running: ThreadConnecting}
			}
			l.judge(obs, obs.At)
			same := l.Report()
			same.Node, same.ServerUUID = "db3", "three"
			whole := same
			whole.Class, whole.Reason, whole.Doubt = ClassHealthy, "", ""
			for beside, other := range map[string]struct {
				told Report
				want string
			}{"a whole one": {whole, c.want}, "one alike": {same, c.alike}} {
				nodes["db3"] = NodeView{Alive: true, Heard: true, Report: other.told}
				s := l.Serving()
				limit := 2 * time.Hour
				if got := s.NotReplica(limit); got != "" {
					t.Errorf("%+v, the primary away %t: clients are sent away: %s", c, away, got)
				}
				if !away && beside == "one alike" && (c.found == ReasonObjectsMissing || c.found == ReasonRowsDiffer) {
					other.want = "its source has that"
				}
				got := s.NotCandidate(limit)
				if (got == "") != (other.want == "") || !strings.Contains(got, other.want) || strings.Contains(got, "secret") {
					t.Errorf("%s%s, the primary away %t, beside %s: %q, want %q", c.found, c.want, away, beside, got, other.want)
				}
				if (s.Flaw() == "") != (c.want == "") {
					t.Errorf("%s%s: it says %q of its data", c.found, c.want, s.Flaw())
				}
			}
		}
	}
}
