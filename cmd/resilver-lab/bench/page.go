package bench

import (
	"bytes"
	_ "embed" // for the page template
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

// RenderPage renders docs/performance.md from one result per engine and part. The results may be from different days.
func RenderPage(results []*Result) ([]byte, error) {
	byPart := map[string]partResults{}
	for _, result := range results {
		byPart[result.partName()] = append(byPart[result.partName()], result)
	}

	var page bytes.Buffer
	if err := pageTemplate.Execute(&page, byPart); err != nil {
		return nil, fmt.Errorf("write the document: %w", err)
	}
	return page.Bytes(), nil
}

// pageRow is a table row in docs/performance.md.
type pageRow struct {
	label  string
	figure Figure
}

// rowsForEachSize repeats each row for the small and the large data size.
func rowsForEachSize(opts *Options, rows []pageRow) []pageRow {
	var sized []pageRow
	for _, row := range rows {
		for _, sizeMB := range slices.Compact(opts.dataSizes()) {
			label := fmt.Sprintf("%s, %d MB", row.label, sizeMB)
			sized = append(sized, pageRow{label, row.figure.atSize(sizeMB)})
		}
	}
	return sized
}

// partResults holds the runs of one part, one per engine. The page template calls its exported methods.
type partResults []*Result

// First returns the first run. The text of the page quotes the data sizes of that run.
func (runs partResults) First() *Result { return runs[0] }

// Part returns the name of the part.
func (runs partResults) Part() string { return runs[0].partName() }

// Table returns a Markdown table of the part's medians, with a column for each run.
func (runs partResults) Table() (string, error) { return runs.formatPartTable(formatMedian) }

// IdleTable returns a Markdown table of the figures of idle sidecars. Only the copy part measures them.
func (runs partResults) IdleTable() string { return runs.formatTable(idlePageRows, formatMedian) }

func formatMedian(f *Figure) string { return formatQuantity(f.Median, f.Unit) }

// TableWithSpread is like Table, but adds the lowest and the highest value after each median.
func (runs partResults) TableWithSpread() (string, error) {
	return runs.formatPartTable(func(f *Figure) string {
		places := decimalPlaces(f.Median, f.Unit)
		return fmt.Sprintf("%s (%.*f–%.*f)", formatMedian(f), places, slices.Min(f.Values), places, slices.Max(f.Values))
	})
}

// formatPartTable returns a Markdown table with the rows that the part selects for the page.
func (runs partResults) formatPartTable(formatCell func(*Figure) string) (string, error) {
	part, err := findPart(runs.Part())
	if err != nil {
		return "", err
	}
	return runs.formatTable(part.pageRows(runs[0].options()), formatCell), nil
}

// formatTable returns a Markdown table with a column for each run. It omits the rows that no run has measured.
func (runs partResults) formatTable(rows []pageRow, formatCell func(*Figure) string) string {
	header := []string{""}
	for _, run := range runs {
		header = append(header, run.Server)
	}

	out := table.Table{header}
	for _, row := range rows {
		cells := []string{row.label}
		measured := false
		for _, run := range runs {
			cell := table.Missing
			if figure := figures(run.Figures).withValues().find(row.figure.Name); figure != nil {
				cell = formatCell(figure)
				measured = true
			}
			cells = append(cells, cell)
		}

		if measured {
			out.Add(cells...)
		}
	}
	return out.Markdown()
}

// Origin describes the date, rounds and hardware of each run. Consecutive runs with the same description share it.
func (runs partResults) Origin() string {
	var descriptions []string
	for i, run := range runs {
		machine := run.Machine
		text := fmt.Sprintf("Measured on %s in %d rounds (%s, %d cores, %.0f GB RAM)",
			run.Time.Format(time.DateOnly), run.Rounds, machine.Processor, machine.Cores, machine.Memory/1e9)

		// The clients of these parts saturate the machine, which shows in the load average of the next run.
		loadIsFromPreviousRun := i > 0 && (run.Part == PartCommit || run.Part == PartArchive)
		if machine.Load > busyLoadPerCore*float64(machine.Cores) && !loadIsFromPreviousRun {
			text += fmt.Sprintf(". The machine was busy with other work (load average %.0f)", machine.Load)
		}
		descriptions = append(descriptions, text)
	}
	return strings.Join(slices.Compact(descriptions), ". ")
}

// busyLoadPerCore is the load average per core above which the machine must have been doing other work. The previous
// benchmark run alone leaves a load of about two per core.
const busyLoadPerCore = 3

// Text formats the result for a terminal: a table of figures for each section, and then a table of the goals.
func (r *Result) Text() string {
	tables := r.sectionTables()
	if len(r.Verdicts) > 0 {
		goals := table.Table{{"Goals", r.Server, "target"}}
		for _, verdict := range r.Verdicts {
			goals.Add(verdict.Goal, verdict.formatValue(), verdict.FormatLimit(), verdict.StatusText())
		}
		tables = append(tables, goals)
	}

	text := fmt.Sprintf("%s, %d MB on each node, %d rounds, %.0f s\n", r.Server, r.DataMB, r.Rounds, r.DurationSeconds)
	for _, t := range tables {
		text += "\n" + t.Text()
	}
	return text
}

// sectionTables returns a table for each section. Each row has a figure's median and the values of its rounds.
func (r *Result) sectionTables() []table.Table {
	var tables []table.Table
	indexBySection := map[string]int{}
	for _, figure := range r.Figures {
		index, exists := indexBySection[figure.Section]
		if !exists {
			index = len(tables)
			indexBySection[figure.Section] = index
			tables = append(tables, table.Table{{figure.Section, r.Server, "rounds"}})
		}

		var rounds []string
		for _, value := range figure.Values {
			withoutUnit, _, _ := strings.Cut(formatQuantity(value, figure.Unit), " ")
			rounds = append(rounds, withoutUnit)
		}
		tables[index].Add(figure.Text, formatMedian(&figure), strings.Join(rounds, " · "))
	}
	return tables
}
