package admin

import (
	"resilver/watchdog/model"
)

// Doctor is what a check of a node found.
type Doctor struct {
	Node string `json:"node"`
	OK   bool   `json:"ok"` // nothing keeps the node from being healed
	// Config is the file that the daemon was started with.
	Config   string    `json:"config" tell:"always"`
	Findings []Finding `json:"findings" tell:"always"`
	Report   *Report   `json:"report"` // null: the server does not answer
}

// Finding is the outcome of one check.
type Finding struct {
	ID      string        `json:"id"`
	Verdict model.Verdict `json:"verdict"`            // pass | warn | fail
	Node    string        `json:"node" tell:"always"` // the other one that it is about; null: this one, or the cluster
	Text    string        `json:"text"`
	Hint    string        `json:"cure" tell:"always"` // what ends it; null: nothing has to
}

// Warn is of what does not keep a node from being healed, but will be missed.
const Warn model.Verdict = "warn"

// Report says on what a rebuild was rehearsed, for others who run the same: no names, no
// addresses, and nothing of the data.
type Report struct {
	Resilver string `json:"resilver"`
	System   string `json:"system"`
	Server   string `json:"server"`
	Manager  string `json:"manager"` // of mysqld: systemd | supervise | command
	// Settings are variables of the server, by name.
	Settings map[string]string `json:"settings"`
	// Copy is the newest drill, backup or rebuild of the node; null: there was none.
	Copy *ReportedCopy `json:"copy"`
}

// ReportedCopy is how a copy went.
type ReportedCopy struct {
	Trigger string           `json:"trigger"`
	Method  string           `json:"method" tell:"always"`
	Outcome model.Result     `json:"outcome"`
	Bytes   int64            `json:"bytes"`
	Steps   []model.StepTime `json:"steps" tell:"always"` // in their order; the last may have failed
}
