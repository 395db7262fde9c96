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

	"resilver/cmd/resilver-lab/table"
)

//go:embed reliability.md.tmpl
var pageText string

var pageTemplate = template.Must(template.New("reliability.md").Funcs(template.FuncMap{"join": strings.Join}).Parse(pageText))

// pageData is what the document tells.
type pageData struct {
	Command     string
	Model       *Model // nil: it has no result
	Cells, Ran  int
	Healed, Old int
	Failed      []Result
	Versions    []string    // of the servers
	First, Last string      // days of the first and the last kill
	Minutes     float64     // that a cell may take
	Steps       table.Table // the cells that passed, by step and victim
	Untested    []string    // steps in which no case ran
	Spans       table.Table // how long these took, by victim
}

// Document writes the page of reliability from the newest result of each cell,
// and from what the model says, if anything.
func Document(results []Result, model *Model, command string) ([]byte, error) {
	if len(results) == 0 {
		return nil, errors.New("write the document: no results; run `make chaos` first")
	}
	latest := map[Cell]Result{}
	for _, r := range results {
		latest[r.Cell] = r
	}
	p := pageData{Command: command, Model: model, Cells: len(All()), Minutes: Deadline.Minutes()}
	p.summarize(latest)
	p.buildTables(latest)
	var out bytes.Buffer
	if err := pageTemplate.Execute(&out, p); err != nil {
		return nil, fmt.Errorf("write the document: %w", err)
	}
	return out.Bytes(), nil
}

// summarize sums up what ran, when, and what came of it.
func (p *pageData) summarize(latest map[Cell]Result) {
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
	p.First, p.Last = first.Time.UTC().Format("2006-01-02"), last.Time.UTC().Format("2006-01-02")
}

// buildTables fills the tables: a row for each tested step, and one for each victim.
func (p *pageData) buildTables(latest map[Cell]Result) {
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
	for _, point := range failpoints {
		steps = append(steps, Cell{Point: point}.Step())
	}
	p.Steps = table.Table{{"Step"}}
	p.Spans = table.Table{{"Failure", "Cases", "Replica downtime, median", "Maximum", "Time until rebuilt, median", "Maximum"}}
	for _, column := range Columns() {
		p.Steps[0] = append(p.Steps[0], string(column))
		if of := columns[column]; len(of) > 0 {
			p.Spans.Add(recoveryTimeRow(column, of)...)
		}
	}
	for _, step := range slices.Compact(steps) {
		row := []string{step}
		cases := 0
		for _, column := range Columns() {
			row = append(row, formatPassCount(passed[step+string(column)], ran[step+string(column)]))
			cases += ran[step+string(column)]
		}

		if cases == 0 {
			p.Untested = append(p.Untested, step)
			continue
		}
		p.Steps.Add(row...)
	}
}

// Kinds is the table of what the model's cells are made of.
func (p pageData) Kinds() table.Table {
	m := p.Model
	return table.Table{
		{"Dimension", "Values"},
		{"Scenario", strings.Join(m.Orders, ", ")},
		{"Datadir layout", strings.Join(m.Layouts, ", ")},
		{"Injection point", fmt.Sprint(m.Points, " points, from the first check to the release of the rebuild lease")},
		{"Fault", strings.Join(m.Blows, ", ")},
	}
}

// formatPassCount is what the table says of a step and a victim.
func formatPassCount(passed, ran int) string {
	switch {
	case ran == 0:
		return table.Missing
	case passed < ran:
		return fmt.Sprintf("**%d of %d**", passed, ran)
	}
	return fmt.Sprint(passed)
}

// recoveryTimeRow is the row of a victim: how long its cells took that have passed, in seconds from the
// kill. Of two in the middle the shorter is the median.
func recoveryTimeRow(victim Victim, results []Result) []string {
	var served, healed []float64
	for _, r := range results {
		served, healed = append(served, r.Served), append(healed, r.Healed)
	}
	row, last := []string{string(victim), fmt.Sprint(len(results))}, len(results)-1
	for _, seconds := range [][]float64{served, healed} {
		slices.Sort(seconds)
		row = append(row, fmt.Sprintf("%.1f", seconds[last/2]), fmt.Sprintf("%.1f", seconds[last]))
	}
	return row
}
