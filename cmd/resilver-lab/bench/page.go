package bench

import (
	"bytes"
	"cmp"
	_ "embed" // the page's text
	"fmt"
	"slices"
	"strings"
	"text/template"
	"time"
)

//go:embed performance.md.tmpl
var pageText string

var page = template.Must(template.New("performance.md").Funcs(template.FuncMap{
	"quantity": quantity,
	"rounds":   eachRound,
	"sections": sections,
	"copies":   func(all []*Result) []*Result { return of(OfCopies, all) },
	"repairs":  func(all []*Result) []*Result { return of(OfRepair, all) },
	"rejoins":  func(all []*Result) []*Result { return of(OfRejoin, all) },
	"scans":    func(all []*Result) []*Result { return of(OfScan, all) },
	"gb":       func(bytes float64) string { return fmt.Sprintf("%.0f GB", bytes/1e9) },
	"mbs":      func(rate float64) string { return fmt.Sprintf("%.0f MB/s", rate/1e6) },
	"minutes":  func(s float64) string { return fmt.Sprintf("%.1f minutes", s/60) },
	"day":      func(t time.Time) string { return t.Format(time.RFC3339) },
}).Parse(pageText))

// of are the results of one part.
func of(part string, all []*Result) []*Result {
	return slices.DeleteFunc(slices.Clone(all), func(r *Result) bool { return cmp.Or(r.Part, OfCopies) != part })
}

// Document writes the page of performance from the results of runs, one an
// engine and part; they may be of different days.
func Document(results []*Result) ([]byte, error) {
	var text bytes.Buffer
	if err := page.Execute(&text, results); err != nil {
		return nil, fmt.Errorf("write the document: %w", err)
	}
	return text.Bytes(), nil
}

// eachRound are the values of the rounds, without their unit.
func eachRound(f Figure) string {
	var all []string
	for _, v := range f.Values {
		text, _, _ := strings.Cut(quantity(v, f.Unit), " ")
		all = append(all, text)
	}
	return strings.Join(all, " · ")
}

// section is a group of figures.
type section struct {
	Name    string
	Figures []Figure
}

// sections groups figures that stand in order.
func sections(fs []Figure) []section {
	var out []section
	for _, f := range fs {
		if len(out) == 0 || out[len(out)-1].Name != f.Section {
			out = append(out, section{Name: f.Section})
		}
		last := &out[len(out)-1]
		last.Figures = append(last.Figures, f)
	}
	return out
}

// Text is a result for a terminal.
func (r *Result) Text() string {
	var text strings.Builder
	fmt.Fprintf(&text, "%s, %d MB on each node, %d rounds, %.0f s\n", r.Server, r.DataMB, r.Rounds, r.Took)
	for _, s := range sections(r.Figures) {
		fmt.Fprintf(&text, "\n%s\n", s.Name)
		for _, f := range s.Figures {
			fmt.Fprintf(&text, "  %-54s %12s   %s\n", f.Text, quantity(f.Median, f.Unit), eachRound(f))
		}
	}
	for i, v := range r.Verdicts {
		if i == 0 {
			text.WriteString("\nGoals\n")
		}
		value := "-"
		if v.Measured {
			value = quantity(v.Value, v.Unit)
		}
		fmt.Fprintf(&text, "  %-78s %10s   %-10s %s\n", v.Goal, value, v.Want(), v.Word())
	}
	return text.String()
}
