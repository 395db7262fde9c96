// Package table formats rows of text as a table for the manual or a terminal. Callers format numbers themselves. It
// imports no other package of this module.
package table

import (
	"strings"
	"text/tabwriter"
)

// Missing stands in a cell that has no value.
const Missing = "–"

// Table is rows of cells. The first row is its head.
type Table [][]string

// Add appends a row.
func (t *Table) Add(cells ...string) { *t = append(*t, cells) }

// Markdown is the table for a page; each line has its end.
func (t Table) Markdown() string {
	var text strings.Builder
	for i, row := range t {
		for _, cell := range row {
			text.WriteString(strings.TrimSpace("| "+strings.ReplaceAll(cell, "|", `\|`)) + " ")
		}
		text.WriteString("|\n")
		if i == 0 {
			text.WriteString(strings.Repeat("|---", len(row)) + "|\n")
		}
	}
	return text.String()
}

// Text is the table for a terminal, with its columns aligned.
func (t Table) Text() string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	for _, row := range t {
		_, _ = w.Write([]byte(strings.TrimRight(strings.Join(row, "\t"), "\t") + "\n")) // to memory
	}
	_ = w.Flush()
	return text.String()
}
