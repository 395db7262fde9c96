package notify

import (
	"regexp"
	"strings"
	"time"

	"resilver/watchdog/state"
)

// Message is the body of a request in the format json. docs/notifications.md documents it; fields may be added, but
// not changed.
type Message struct {
	Text     string      `json:"text"`
	ID       string      `json:"id"`
	Cluster  string      `json:"cluster"`
	Kind     Kind        `json:"kind"`
	Status   Status      `json:"status"`
	Severity Severity    `json:"severity"`
	Node     string      `json:"node"` // the subject; empty for the whole cluster
	Time     state.Stamp `json:"time"`
	Sender   string      `json:"sender"`
	Resolves string      `json:"resolves"` // the id of the message that reported the problem
}

// Kind says what a message is about.
type Kind string

// The kinds of events.
const (
	KindFailover       Kind = "failover"
	KindFailoverUpdate Kind = "failover-update"
	KindSwitchover     Kind = "switchover"
	KindRestored       Kind = "restored"
	KindArchiveGap     Kind = "binlog-archive-gap"
	KindHealed         Kind = "healed"
	KindHealFailed     Kind = "heal-failed"
	KindDrillFailed    Kind = "drill-failed"
	KindTest           Kind = "test"
)

// The kinds of problems.
const (
	KindNoQuorum           Kind = "no-quorum"
	KindNoWrites           Kind = "no-writes"
	KindSplitBrain         Kind = "split-brain"
	KindDataLoss           Kind = "data-loss"
	KindUnprotected        Kind = "writes-unprotected"
	KindNoHealthyReplica   Kind = "no-healthy-replica"
	KindFailoverNotReady   Kind = "failover-not-ready"
	KindBreakerOpen        Kind = "breaker-open"
	KindPaused             Kind = "paused"
	KindNodeProblem        Kind = "node-problem"
	KindBackupFailed       Kind = "backup-failed"
	KindBackupNoneGood     Kind = "backup-none-good"
	KindBackupOverdue      Kind = "backup-overdue"
	KindBackupIncomplete   Kind = "backup-incomplete"
	KindArchiveStuck       Kind = "binlog-archive-stuck"
	KindRestoreTestFailed  Kind = "restore-test-failed"
	KindRestoreTestOverdue Kind = "restore-test-overdue"

	KindCertificateExpiring Kind = "certificate-expiring"
	KindCAExpiring          Kind = "ca-expiring"
	KindCertificateExpired  Kind = "certificate-expired"
)

// Status distinguishes an event from the start and the end of a problem.
type Status string

// The values of Status.
const (
	StatusEvent    Status = "event"
	StatusFiring   Status = "firing"
	StatusResolved Status = "resolved"
)

// Severity says how urgent a message is.
type Severity string

// The values of Severity.
const (
	Info     Severity = "info"
	Warning  Severity = "warning"
	Critical Severity = "critical"
)

// maxText keeps a text within the limits of chat services, in bytes.
const maxText = 1000

// withEnvelope returns a copy of the message that is ready to send. It fills in the cluster, sender and time, and
// prefixes the IDs with the cluster's name. It prefixes the text with the severity or "RESOLVED", and makes the text
// safe to display in a chat.
func (m Message) withEnvelope(cluster, sender string, at time.Time) Message {
	label := strings.ToUpper(string(m.Severity))
	if m.Status == StatusResolved {
		label = "RESOLVED"
	}

	m.Text = plainText(state.Abbreviate(label+" (resilver, cluster "+cluster+"): "+m.Text, maxText))
	m.ID = cluster + ":" + m.ID
	if m.Resolves != "" {
		m.Resolves = cluster + ":" + m.Resolves
	}
	m.Cluster, m.Sender, m.Time = cluster, sender, state.StampOf(at)
	return m
}

var (
	// markup matches all but letters, digits and harmless punctuation. Chat services treat an underscore as markup
	// only at the edge of a word.
	markup = regexp.MustCompile(`[^\pL\pN .,:;()/'"=%+_…-]|\b_+|_+\b`)
	spaces = regexp.MustCompile(` {2,}`)
)

// plainText returns text without the characters that chat services would turn into a mention, a link or formatting.
// Escaping them is no option, because each service has its own way of escaping.
func plainText(text string) string {
	text = strings.NewReplacer("@", "(at)", "://", ": //").Replace(text)
	return strings.TrimSpace(spaces.ReplaceAllString(markup.ReplaceAllString(text, " "), " "))
}
