package admin

import (
	"resilver/watchdog/model"
)

// Doctor is the result of `resilver doctor` on one node.
type Doctor struct {
	Node string `json:"node"`
	OK   bool   `json:"ok"` // nothing prevents healing the node
	// Config is the path of the file that the sidecar was started with.
	Config   string    `json:"config" api:"always"`
	Findings []Finding `json:"findings" api:"always"`
	Report   *Report   `json:"report"` // nil if the server does not respond
}

// Finding is the outcome of one check.
type Finding struct {
	ID      string        `json:"id"`
	Verdict model.Verdict `json:"verdict"`           // pass | warn | fail
	Node    string        `json:"node" api:"always"` // the peer concerned; empty for this node or the cluster
	Text    string        `json:"text"`
	Hint    string        `json:"cure" api:"always"` // how to fix it; empty if nothing needs fixing
}

// Warn is the verdict for a problem that deserves attention, but does not prevent healing.
const Warn model.Verdict = "warn"

// Report describes the platform on which a clone was tested, so that it can be shared with other users. It contains
// no names, addresses or data.
type Report struct {
	Resilver string `json:"resilver"`
	System   string `json:"system"`
	Server   string `json:"server"`
	Manager  string `json:"manager"` // mysqld's service manager: systemd | supervise | command
	// Settings are server variables, by name.
	Settings map[string]string `json:"settings"`
	// Copy is the node's latest drill, backup or rebuild, if any.
	Copy *ReportedCopy `json:"copy"`
}

// ReportedCopy summarizes a drill, backup or rebuild for a [Report].
type ReportedCopy struct {
	Trigger string           `json:"trigger"`
	Method  string           `json:"method" api:"always"`
	Outcome model.Result     `json:"outcome"`
	Bytes   int64            `json:"bytes"`
	Steps   []model.StepTime `json:"steps" api:"always"` // in order; the last may have failed
}
