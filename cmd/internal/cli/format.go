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

// safeFprintf writes formatted text, whose values stay on the lines that the format has.
func safeFprintf(w io.Writer, format string, values ...any) {
	for i, v := range values {
		if _, width := v.(int); !width {
			values[i] = singleLine{v}
		}
	}
	_, _ = fmt.Fprintf(w, format, values...)
}

// singleLine is a value that is shown without line breaks.
type singleLine struct{ value any }

// Format shows the value as it would itself.
func (v singleLine) Format(to fmt.State, verb rune) {
	_, _ = io.WriteString(to, quote.Line(fmt.Sprintf(fmt.FormatString(to, verb), v.value)))
}

// printTable aligns rows of cells, without blanks at the ends of lines.
func printTable(w io.Writer, rows [][]string) {
	var b strings.Builder
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		shown := make([]string, 0, len(row))
		for _, cell := range row {
			shown = append(shown, quote.Line(cell))
		}
		_, _ = fmt.Fprintln(t, strings.Join(shown, "\t"))
	}
	_ = t.Flush()
	for line := range strings.Lines(b.String()) {
		safeFprintf(w, "%s\n", strings.TrimRight(line, " \n"))
	}
}

// orDash shows a dash for what is absent.
func orDash[T ~string](s T) string {
	if s == "" {
		return "-"
	}
	return string(s)
}

func stampText(s state.Stamp) string { return orDash(s.String()) }

// secondsText is a duration such as 1.2s, 48s, 3m12s, 2h05m.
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
