package rehearsal

import (
	"fmt"
	"slices"
)

// Report is the result of a rehearsal, and the JSON of `backup test --mysqld`.
type Report struct {
	Backup string `json:"backup"`
	From   string `json:"from_version"`
	To     string `json:"to_version"`
	// UpgradeSeconds is the time from the new server's start to its shutdown after the upgrade. It is nil if that failed.
	UpgradeSeconds *float64 `json:"upgrade_seconds"`
	// Transactions is how many were replayed. It is nil unless the replay has reached the end of the archive.
	Transactions *int `json:"transactions"`
	// Checked counts what was tried by its kind, such as "option", "table" or "procedure".
	Checked map[string]int `json:"checked"`

	// Problems would break the upgrade or the application. Warnings only change behaviour, or were there before.
	Problems   []Finding `json:"problems"`
	Warnings   []Finding `json:"warnings"`
	NotChecked []string  `json:"not_checked"`
}

// Finding is something that the operator should fix before the upgrade.
type Finding struct {
	Kind string `json:"kind"` // such as "option", "upgrade", "replay" or "procedure"
	Name string `json:"name,omitempty"`
	Text string `json:"text"`
	Fix  string `json:"fix"`
}

// The kinds of findings that are not about an object of the server.
const (
	kindOption  = "option"
	kindDefault = "default"
	kindPlugin  = "plugin"
	kindStart   = "start"
	kindUpgrade = "upgrade"
	kindReplay  = "replay"
)

func (r *Report) problem(kind, name, text, fix string) {
	r.Problems = appendOnce(r.Problems, Finding{kind, name, text, fix})
}

func (r *Report) warn(kind, name, text, fix string) {
	r.Warnings = appendOnce(r.Warnings, Finding{kind, name, text, fix})
}

func (r *Report) notChecked(format string, args ...any) {
	r.NotChecked = appendOnce(r.NotChecked, fmt.Sprintf(format, args...))
}

func appendOnce[T comparable](list []T, item T) []T {
	if slices.Contains(list, item) {
		return list
	}
	return append(list, item)
}
