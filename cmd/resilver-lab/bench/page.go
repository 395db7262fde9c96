package bench

import (
	"bytes"
	_ "embed" // the page's text
	"fmt"
	"slices"
	"strings"
	"text/template"
	"time"

	"resilver/cmd/resilver-lab/table"
)

//go:embed performance.md.tmpl
var pageText string

var pageTemplate = template.Must(template.New("performance.md").Parse(pageText))

// Document writes the page of performance from the results of runs, one an
// engine and part; they may be of different days.
func Document(results []*Result) ([]byte, error) {
	byPart := map[string]partResults{}
	for _, r := range results {
		byPart[r.partName()] = append(byPart[r.partName()], r)
	}
	var text bytes.Buffer
	if err := pageTemplate.Execute(&text, byPart); err != nil {
		return nil, fmt.Errorf("write the document: %w", err)
	}
	return text.Bytes(), nil
}

// pageRow is a table row on the page: a label and the figure it shows.
type pageRow struct {
	label  string
	figure Figure
}

// rowsForEachSize repeats each line for the small and the large data size.
func rowsForEachSize(o *Options, lines []pageRow) []pageRow {
	var sized []pageRow
	for _, l := range lines {
		for _, mb := range slices.Compact(o.dataSizes()) {
			text := fmt.Sprintf("%s, %d MB", l.label, mb)
			sized = append(sized, pageRow{text, l.figure.atSize(mb)})
		}
	}

	return sized
}

// partResults is the runs of one part. Its exported methods are the template's.
type partResults []*Result

// First is the run whose sizes the page names.
func (t partResults) First() *Result { return t[0] }

// Part is its name.
func (t partResults) Part() string { return t[0].partName() }

// Table has the medians of the part's lines, a column for each run.
func (t partResults) Table() (string, error) { return t.formatPartTable(formatMedian) }

// IdleTable has the figures of idle sidecars, which the runs of the copy part include.
func (t partResults) IdleTable() string { return t.formatTable(idlePageRows, formatMedian) }

func formatMedian(f *Figure) string { return formatQuantity(f.Median, f.Unit) }

// TableWithSpread is Table with the lowest and the highest round after each median.
func (t partResults) TableWithSpread() (string, error) {
	return t.formatPartTable(func(f *Figure) string {
		return fmt.Sprintf("%s (%.0f–%.0f)", formatQuantity(f.Median, f.Unit), slices.Min(f.Values), slices.Max(f.Values))
	})
}

func (t partResults) formatPartTable(format func(*Figure) string) (string, error) {
	p, err := findPart(t.Part())
	if err != nil {
		return "", err
	}
	return t.formatTable(p.pageRows(t[0].options()), format), nil
}

func (t partResults) formatTable(lines []pageRow, format func(*Figure) string) string {
	out := table.Table{{""}}
	for _, r := range t {
		out[0] = append(out[0], r.Server)
	}
	for _, l := range lines {
		row := []string{l.label}
		measured := false
		for _, r := range t {
			cell := table.Missing
			if f := figures(r.Figures).withValues().find(l.figure.Name); f != nil {
				cell = format(f)
				measured = true
			}
			row = append(row, cell)
		}

		if measured {
			out.Add(row...)
		}
	}
	return out.Markdown()
}

// Origin states the date, rounds and hardware of the runs, once if they are the same.
func (t partResults) Origin() string {
	var each []string
	for i, r := range t {
		m := r.Machine
		text := fmt.Sprintf("Measured on %s in %d rounds (%s, %d cores, %.0f GB RAM)", r.Time.Format(time.DateOnly), r.Rounds, m.Processor, m.Cores, m.Memory/1e9)
		ownLoad := i > 0 && r.Part == OfCommit // the clients of the run before saturate the machine
		if m.Load > busyLoadPerCore*float64(m.Cores) && !ownLoad {
			text += fmt.Sprintf(". The machine was busy with other work (load average %.0f)", m.Load)
		}
		each = append(each, text)
	}
	return strings.Join(slices.Compact(each), ". ")
}

// busyLoadPerCore is the load average for each core above which others must have used the machine: the
// run before alone leaves about two.
const busyLoadPerCore = 3

// Text is a result for a terminal: all figures with their rounds, a table for each section, then
// the goals.
func (r *Result) Text() string {
	var tables []table.Table
	for _, f := range r.Figures {
		at := slices.IndexFunc(tables, func(t table.Table) bool { return t[0][0] == f.Section })
		if at < 0 {
			at, tables = len(tables), append(tables, table.Table{{f.Section, r.Server, "rounds"}})
		}
		var rounds []string
		for _, v := range f.Values {
			text, _, _ := strings.Cut(formatQuantity(v, f.Unit), " ")
			rounds = append(rounds, text)
		}
		tables[at].Add(f.Text, formatQuantity(f.Median, f.Unit), strings.Join(rounds, " · "))
	}
	if len(r.Verdicts) > 0 {
		goals := table.Table{{"Goals", r.Server, "target"}}
		for _, v := range r.Verdicts {
			goals.Add(v.Goal, v.formatValue(), v.Want(), v.Word())
		}
		tables = append(tables, goals)
	}
	text := fmt.Sprintf("%s, %d MB on each node, %d rounds, %.0f s\n", r.Server, r.DataMB, r.Rounds, r.Took)
	for _, t := range tables {
		text += "\n" + t.Text()
	}
	return text
}
