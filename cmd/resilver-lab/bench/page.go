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

var page = template.Must(template.New("performance.md").Funcs(template.FuncMap{
	"tables":  tables,
	"gb":      func(bytes float64) string { return fmt.Sprintf("%.0f GB", bytes/1e9) },
	"mbs":     func(rate float64) string { return fmt.Sprintf("%.0f MB/s", rate/1e6) },
	"minutes": func(s float64) string { return fmt.Sprintf("%.1f minutes", s/60) },
	"day":     func(t time.Time) string { return t.Format(time.RFC3339) },
}).Parse(pageText))

// Document writes the page of performance from the results of runs, one an
// engine and part; they may be of different days.
func Document(results []*Result) ([]byte, error) {
	byPart := map[string][]*Result{}
	for _, r := range results {
		byPart[r.part()] = append(byPart[r.part()], r)
	}
	var text bytes.Buffer
	if err := page.Execute(&text, byPart); err != nil {
		return nil, fmt.Errorf("write the document: %w", err)
	}
	return text.Bytes(), nil
}

// Text is a result for a terminal.
func (r *Result) Text() string {
	text := fmt.Sprintf("%s, %d MB on each node, %d rounds, %.0f s\n", r.Server, r.DataMB, r.Rounds, r.Took)
	for _, t := range tables([]*Result{r}) {
		text += "\n" + t.Text()
	}
	return text
}

// label says in which table a row stands, and what it begins with. Name tells apart figures
// of the same text.
type label struct{ section, text, name string }

// row is what one run has to say under a label.
type row struct {
	label
	cells []string
}

// goalsSection is the table of verdicts.
const goalsSection = "Goals"

// rows are a run's figures, then its verdicts.
func (r *Result) rows() (all []row) {
	for _, f := range r.Figures {
		var rounds []string
		for _, v := range f.Values {
			text, _, _ := strings.Cut(quantity(v, f.Unit), " ")
			rounds = append(rounds, text)
		}
		all = append(all, row{label{f.Section, f.Text, f.Name}, []string{quantity(f.Median, f.Unit), strings.Join(rounds, " · ")}})
	}
	for _, v := range r.Verdicts {
		value := table.Missing
		if v.Measured {
			value = quantity(v.Value, v.Unit)
		}
		all = append(all, row{label{section: goalsSection, text: v.Goal}, []string{value, v.Want(), v.Word()}})
	}
	return all
}

// tables have runs side by side, a table for each section.
func tables(runs []*Result) (out []table.Table) {
	var order []label
	cells := map[*Result]map[label][]string{}
	for _, r := range runs {
		// What no run before has goes in front of the next row that one has.
		cells[r] = map[label][]string{}
		at := len(order)
		for _, row := range slices.Backward(r.rows()) {
			cells[r][row.label] = row.cells
			if i := slices.Index(order, row.label); i >= 0 {
				at = i
			} else {
				order = slices.Insert(order, at, row.label)
			}
		}
	}
	var sections []string
	for _, l := range order {
		columns := []string{"rounds"}
		if l.section == goalsSection {
			columns = []string{"wanted", ""}
		}
		head, line := []string{l.section}, []string{l.text}
		for _, r := range runs {
			head = append(append(head, r.Server), columns...)
			own, there := cells[r][l]
			if !there {
				own = append([]string{table.Missing}, make([]string, len(columns))...)
			}
			line = append(line, own...)
		}
		if !slices.Contains(sections, l.section) {
			sections, out = append(sections, l.section), append(out, table.Table{head})
		}
		out[slices.Index(sections, l.section)].Add(line...)
	}
	return out
}
