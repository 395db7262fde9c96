package chaos

import (
	"bytes"
	_ "embed" // the page's text
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/template"
)

//go:embed reliability.md.tmpl
var pageText string

var pageTemplate = template.Must(template.New("reliability.md").Funcs(template.FuncMap{"join": strings.Join}).Parse(pageText))

// page is what the document tells.
type page struct {
	Command     string
	Model       *Model // nil: it has no result
	Cells, Ran  int
	Healed, Old int
	Failed      []Result
	Versions    []string // of the servers
	First, Last string   // days of the first and the last kill
	Revision    string   // of the last one
	Minutes     float64  // that a cell may take
	Columns     []Victim
	Rows        []row
	Spans       []span
}

// row is the cells of a step, on all engines, one column each.
type row struct {
	Step  string
	Cells []string
}

// span is how long the cells of a column took that have passed, in seconds
// from the kill.
type span struct {
	Victim                Victim
	Cells                 int
	Served, LongestServed float64 // median and longest
	Healed, LongestHealed float64
}

// Document writes the page of reliability from the newest result of each cell,
// and from what the model says, if anything.
func Document(results []Result, model *Model, command string) ([]byte, error) {
	if len(results) == 0 {
		return nil, errors.New("write the document: no results; make chaos makes them")
	}
	latest := map[Cell]Result{}
	for _, r := range results {
		latest[r.Cell] = r
	}
	p := page{Command: command, Model: model, Cells: len(All()), Minutes: Deadline.Minutes(), Columns: Columns()}
	p.count(latest)
	p.tabulate(latest)
	var out bytes.Buffer
	if err := pageTemplate.Execute(&out, p); err != nil {
		return nil, fmt.Errorf("write the document: %w", err)
	}
	return out.Bytes(), nil
}

// count sums up what ran, when, and what came of it.
func (p *page) count(latest map[Cell]Result) {
	versions := map[string]bool{}
	var first, last Result
	for _, c := range All() {
		r, ran := latest[c]
		if !ran {
			continue
		}
		p.Ran++
		versions[r.Version] = true
		if first.Time.IsZero() || r.Time.Before(first.Time) {
			first = r
		}
		if r.Time.After(last.Time) {
			last = r
		}
		switch {
		case !r.Passed:
			p.Failed = append(p.Failed, r)
		case r.Outcome == Healed:
			p.Healed++
		default:
			p.Old++
		}
	}
	p.Versions = slices.Sorted(maps.Keys(versions))
	p.First, p.Last, p.Revision = first.Time.UTC().Format("2006-01-02"), last.Time.UTC().Format("2006-01-02"), last.Revision
}

// tabulate fills the tables: a row for each step, a span for each column.
func (p *page) tabulate(latest map[Cell]Result) {
	ran, passed := map[string]int{}, map[string]int{} // by step and column
	columns := map[Victim][]Result{}
	for c, r := range latest {
		column := c.Victim
		if column == Supervisor {
			column = Mysqld
		}
		at := c.Step() + string(column)
		ran[at]++
		if r.Passed {
			passed[at]++
			columns[column] = append(columns[column], r)
		}
	}
	var steps []string
	for _, point := range points {
		steps = append(steps, Cell{Point: point}.Step())
	}
	for _, step := range slices.Compact(steps) {
		r := row{Step: step}
		for _, column := range p.Columns {
			r.Cells = append(r.Cells, cellText(passed[step+string(column)], ran[step+string(column)]))
		}
		p.Rows = append(p.Rows, r)
	}
	for _, column := range p.Columns {
		if of := columns[column]; len(of) > 0 {
			p.Spans = append(p.Spans, spanOf(column, of))
		}
	}
}

// cellText is what the table says of a step and a victim.
func cellText(passed, ran int) string {
	switch {
	case ran == 0:
		return "–"
	case passed < ran:
		return fmt.Sprintf("**%d of %d**", passed, ran)
	}
	return fmt.Sprint(passed)
}

func spanOf(victim Victim, results []Result) span {
	var served, healed []float64
	for _, r := range results {
		served, healed = append(served, r.Served), append(healed, r.Healed)
	}
	slices.Sort(served)
	slices.Sort(healed)
	last := len(results) - 1
	return span{Victim: victim, Cells: len(results), Served: served[last/2], LongestServed: served[last], Healed: healed[last/2], LongestHealed: healed[last]}
}
