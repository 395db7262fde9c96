// Package table formats rows of text as a table for the manual or a terminal. Callers format numbers themselves. It
// imports no other package of this module.
package table

import (
	"strings"
	"text/tabwriter"
)

// Missing is the placeholder for a cell that has no value.
const Missing = "–"

// Table is a list of rows of cells. The first row is the header.
type Table [][]string

// Add appends a row.
func (t *Table) Add(cells ...string) { *t = append(*t, cells) }

// Markdown formats the table as Markdown. Every line ends with a newline.
func (t Table) Markdown() string {
	var text strings.Builder
	for i, row := range t {
		for _, cell := range row {
			text.WriteString(strings.TrimSpace("| "+strings.ReplaceAll(cell, "|", `\|`)) + " ")
		}
		text.WriteString("|\n")

		if i == 0 { // underline the header
			text.WriteString(strings.Repeat("|---", len(row)) + "|\n")
		}
	}
	return text.String()
}

// Text formats the table for a terminal, with aligned columns.
func (t Table) Text() string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	for _, row := range t {
		line := strings.TrimRight(strings.Join(row, "\t"), "\t") + "\n"
		_, _ = w.Write([]byte(line)) // writing to a strings.Builder cannot fail
	}
	_ = w.Flush()
	return text.String()
}
