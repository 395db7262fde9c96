package modeltest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Run is an inclusive interval of one server's transaction numbers.
type Run struct {
	Source      string
	First, Last uint64
}

// Runs parses a MySQL GTID set. It panics on malformed input.
func Runs(set string) (out []Run) {
	for one := range strings.SplitSeq(set, ",") {
		source, spans, _ := strings.Cut(strings.TrimSpace(one), ":")
		for span := range strings.SplitSeq(spans, ":") {
			r := Run{Source: source}
			switch n, _ := fmt.Sscanf(span, "%d-%d", &r.First, &r.Last); {
			case span == "":
				continue
			case n == 0:
				panic(fmt.Sprintf("%q is no set", set))
			case n == 1:
				r.Last = r.First
			}
			out = append(out, r)
		}
	}
	return out
}

// Subtract returns the GTIDs of a that are not in b, like GTID_SUBTRACT.
func Subtract(a, b string) string {
	var left []Run
	but := Runs(b)
	for _, r := range Runs(a) {
		for n := r.First; n <= r.Last; n++ {
			if !slices.ContainsFunc(but, func(r2 Run) bool { return r2.Source == r.Source && r2.First <= n && n <= r2.Last }) {
				left = append(left, Run{r.Source, n, n})
			}
		}
	}
	return formatSet(left)
}

// Union returns the GTIDs that are in a or b.
func Union(a, b string) string { return formatSet(append(Runs(a), Runs(b)...)) }

// formatSet formats a GTID set with each server listed once and adjacent intervals merged.
func formatSet(runs []Run) (out string) {
	slices.SortFunc(runs, func(a, b Run) int { return cmp.Or(cmp.Compare(a.Source, b.Source), cmp.Compare(a.First, b.First)) })
	for i := 0; i < len(runs); {
		r := runs[i]
		if i == 0 || runs[i-1].Source != r.Source {
			out += "," + r.Source
		}
		for i++; i < len(runs) && runs[i].Source == r.Source && runs[i].First <= r.Last+1; i++ {
			r.Last = max(r.Last, runs[i].Last)
		}
		if out += fmt.Sprintf(":%d", r.First); r.Last > r.First {
			out += fmt.Sprintf("-%d", r.Last)
		}
	}
	return strings.TrimPrefix(out, ",")
}
