package cli

import (
	"fmt"
	"strings"

	"resilver/config/size"
	"resilver/watchdog/state"
)

const barWidth = 28

// progressText is a rebuild under way in one line: its step, how far a copy is, and
// what it waits for, where it does.
func progressText(p state.Progress) string {
	text := fmt.Sprintf("%-10s", p.Step)
	if p.Step == state.StepStage && (p.Bytes > 0 || p.BytesTotal > 0) {
		text += " " + copyProgressText(p)
	}
	if p.Activity != "" {
		text += " " + p.Activity
	}
	if p.WaitingFor != "" {
		text += " waiting: " + withFix(p.WaitingFor, p.Hint)
	}
	return strings.TrimRight(text, " ")
}

// copyProgressText is a bar, bytes of total, rate and time left. Of a copy that waits it is
// the bar alone, so that a narrow terminal has room for what it waits for.
func copyProgressText(p state.Progress) string {
	var b strings.Builder
	if p.BytesTotal > 0 {
		share := min(1, max(0, float64(p.Bytes)/float64(p.BytesTotal)))
		full := int(share * barWidth)
		fmt.Fprintf(&b, "[%s%s] %3.0f%%", strings.Repeat("#", full), strings.Repeat(".", barWidth-full), share*100)
	} else {
		b.WriteString(size.Text(p.Bytes))
	}
	if p.WaitingFor != "" {
		return b.String()
	}
	if p.BytesTotal > 0 {
		fmt.Fprintf(&b, "  %s of %s", size.Text(p.Bytes), size.Text(p.BytesTotal))
	}
	if p.Rate > 0 {
		fmt.Fprintf(&b, "  %s/s", size.Text(int64(p.Rate)))
	}
	if p.ETASeconds != nil {
		fmt.Fprintf(&b, "  ETA %s", secondsText(*p.ETASeconds))
	}
	return b.String()
}
