package lease

import (
	"crypto/rand"
	"encoding/hex"
	"time"

	"resilver/watchdog"
)

// commandVersion is that of the commands of all releases; another one is answered with codeInvalid.
const commandVersion = 1

// op is what a command asks for.
type op string

// The operations. The ones marked local are proposed by the leader alone and
// never accepted from another node.
const (
	opInit      op = "init-cluster" // local
	opAcquire   op = "acquire"
	opRenew     op = "renew"
	opEnter     op = "enter-critical"
	opRelease   op = "release"
	opExpire    op = "expire"           // local
	opOverdue   op = "critical-overdue" // local
	opTick      op = "tick"             // local
	opPause     op = "pause"
	opResume    op = "resume"
	opAck       op = "ack"
	opAccept    op = "accept"
	opRemove    op = "remove-node"
	opPrimary   op = "set-primary"
	opLose      op = "lose-node" // local
	opConfigure op = "configure"
	maxReqSize     = 200
)

// command is what the leader judges. Node is who asks, as the leader has authenticated it; At is
// the leader's wall time.
type command struct {
	V       int               `json:"v"`
	Req     string            `json:"req"` // a repeat gets the first answer
	Op      op                `json:"op"`
	At      int64             `json:"at"` // milliseconds since 1970
	Node    string            `json:"node"`
	ID      string            `json:"id,omitempty"` // rebuild id, or the cluster's id
	Token   uint64            `json:"token,omitempty"`
	Renewed uint64            `json:"renewed,omitempty"`
	Edition int               `json:"edition,omitempty"`
	TTL     time.Duration     `json:"ttl,omitempty"` // of a lease, or of a pause
	Reason  string            `json:"reason,omitempty"`
	Request *watchdog.Request `json:"request,omitempty"`
	Record  *watchdog.Record  `json:"record,omitempty"`
	Pause   *watchdog.Pause   `json:"pause,omitempty"`
	Removed []removal         `json:"removed,omitempty"`
	Primary *primacy          `json:"primary,omitempty"`
	Was     uint64            `json:"was,omitempty"` // number of the record that Primary, or Set, is to follow
	// Set are keys of the configuration for all nodes; null takes one back.
	Set    map[string]*string `json:"set,omitempty"`
	Config *shared            `json:"config,omitempty"`

	// What the leader adds, and no other node can say.
	step  int64 // of its clock since the last command, in milliseconds
	known records
	term  uint64
}

// code is the kind of an answer.
type code string

// The answers: done, a definite no by a guard, a token that is not in force,
// and a command that the leader does not know.
const (
	codeOK      code = "ok"
	codeRefused code = "refused"
	codeStale   code = "stale"
	codeInvalid code = "invalid"
)

// answer is what is said to a command, once its write is committed.
type answer struct {
	Code      code              `json:"code"`
	ClusterID string            `json:"cluster_id,omitempty"`
	Lease     *watchdog.Holding `json:"lease,omitempty"`
	Refusal   *watchdog.Refusal `json:"refusal,omitempty"`
	Reason    string            `json:"reason,omitempty"`
	Index     uint64            `json:"index,omitempty"` // of the entry that gave this answer
	// Primary is the leader's record, where it was asked to confirm that. No copy keeps it.
	Primary *primacy `json:"primary,omitempty"`
}

func refused(guard, reason string) answer {
	return answer{Code: codeRefused, Refusal: &watchdog.Refusal{Guard: guard, Reason: reason}}
}

func invalid(reason string) answer { return answer{Code: codeInvalid, Reason: reason} }

// randomHex returns n random bytes in hex.
func randomHex(n int) string {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails, by its contract since Go 1.24
	return hex.EncodeToString(b)
}
