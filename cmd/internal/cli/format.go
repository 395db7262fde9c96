package cli

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

// safeFprintf is fmt.Fprintf for untrusted values. It replaces line breaks and control characters in the values, so
// only the format can start a new line.
func safeFprintf(w io.Writer, format string, values ...any) {
	for i, v := range values {
		if _, isInt := v.(int); !isInt { // an int may be the width for a * in the format
			values[i] = singleLine{v}
		}
	}
	_, _ = fmt.Fprintf(w, format, values...)
}

// singleLine wraps a value so that it is printed without line breaks.
type singleLine struct{ value any }

// Format implements fmt.Formatter. It formats the value as usual, and then reduces the result to one line.
func (v singleLine) Format(f fmt.State, verb rune) {
	_, _ = io.WriteString(f, quote.Line(fmt.Sprintf(fmt.FormatString(f, verb), v.value)))
}

// printTable prints rows in aligned columns, without trailing spaces.
func printTable(w io.Writer, rows [][]string) {
	var aligned strings.Builder
	aligner := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		cells := make([]string, 0, len(row))
		for _, cell := range row {
			cells = append(cells, quote.Line(cell))
		}
		_, _ = fmt.Fprintln(aligner, strings.Join(cells, "\t"))
	}
	_ = aligner.Flush()

	for line := range strings.Lines(aligned.String()) {
		safeFprintf(w, "%s\n", strings.TrimRight(line, " \n"))
	}
}

// orDash returns s, or a dash if s is empty.
func orDash[T ~string](s T) string {
	if s == "" {
		return "-"
	}
	return string(s)
}

// stampText formats a timestamp, or returns a dash if it is not set.
func stampText(s state.Stamp) string { return orDash(s.String()) }

// secondsText formats a duration compactly, such as 1.2s, 48s, 3m12s or 2h05m.
func secondsText(seconds float64) string {
	d := time.Duration(seconds * float64(time.Second))
	switch {
	case d < 0:
		return "-" + secondsText(-seconds)
	case d < 10*time.Second:
		return fmt.Sprintf("%.1fs", d.Seconds())
	case d < time.Minute:
		return fmt.Sprintf("%.0fs", d.Seconds())
	case d < time.Hour:
		return fmt.Sprintf("%dm%02ds", int(d.Minutes()), int(d.Seconds())%60)
	}
	return fmt.Sprintf("%dh%02dm", int(d.Hours()), int(d.Minutes())%60)
}

func secondsOrDash(seconds *float64) string {
	if seconds == nil {
		return "-"
	}
	return secondsText(*seconds)
}
