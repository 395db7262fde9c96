package cli

import (
	"fmt"
	"strings"

	"resilver/config/size"
	"resilver/watchdog/state"
)

const barWidth = 28

// progressText describes a running rebuild in one line: its step, the progress of the clone, and anything that it is
// waiting for.
func progressText(progress state.Progress) string {
	text := fmt.Sprintf("%-10s", progress.Step)
	transfers := progress.Step == state.StepStage || progress.Step == state.StepKeep && progress.Rate > 0
	if transfers && (progress.Bytes > 0 || progress.BytesTotal > 0) {
		text += " " + progressBarText(progress)
	}
	if progress.Activity != "" {
		text += " " + progress.Activity
	}
	if progress.WaitingFor != "" {
		text += " waiting: " + withFix(progress.WaitingFor, progress.Hint)
	}
	return strings.TrimRight(text, " ")
}

// progressBarText formats the progress of a clone or a scan: a bar, the bytes done, the rate and the remaining time. If
// progress.WaitingFor is set, it returns only the bar, so that the caller can fit the reason for waiting on a narrow
// terminal.
func progressBarText(progress state.Progress) string {
	var b strings.Builder
	if progress.BytesTotal > 0 {
		fraction := min(1, max(0, float64(progress.Bytes)/float64(progress.BytesTotal)))
		filled := int(fraction * barWidth)
		fmt.Fprintf(&b, "[%s%s] %3.0f%%", strings.Repeat("#", filled), strings.Repeat(".", barWidth-filled), fraction*100)
	} else {
		b.WriteString(size.Text(progress.Bytes))
	}
	if progress.WaitingFor != "" {
		return b.String()
	}

	if progress.BytesTotal > 0 {
		fmt.Fprintf(&b, "  %s of %s", size.Text(progress.Bytes), size.Text(progress.BytesTotal))
	}
	if progress.Rate > 0 {
		fmt.Fprintf(&b, "  %s/s", size.Text(int64(progress.Rate)))
	}
	if progress.ETASeconds != nil {
		fmt.Fprintf(&b, "  ETA %s", secondsText(*progress.ETASeconds))
	}
	return b.String()
}
