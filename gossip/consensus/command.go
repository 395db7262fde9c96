package consensus

import (
	"crypto/rand"
	"encoding/hex"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const (
	// commandVersion is the same in all releases. A command with another version gets codeInvalid.
	commandVersion    = 1
	maxRequestIDBytes = 200
)

// op is the operation that a command requests.
type op string

// Operations that any member may request.
const (
	opAcquire       op = "acquire"
	opRenew         op = "renew"
	opEnterCritical op = "enter-critical"
	opRelease       op = "release"
	opBackups       op = "backups"
	opPause         op = "pause"
	opResume        op = "resume"
	opAck           op = "ack"
	opAccept        op = "accept"
	opRemove        op = "remove-node"
	opSetPrimary    op = "set-primary"
	opUpdatePrimary op = "switch"
	opConfigure     op = "configure"
	opCountLoss     op = "count-loss"
	opAckLoss       op = "ack-loss"

	opBeginRestore    op = "begin-restore"
	opCancelRestore   op = "cancel-restore"
	opCompleteRestore op = "complete-restore"
)

// Operations that only the leader proposes. It never accepts them from another node.
const (
	opInit           op = "init-cluster"
	opExpire         op = "expire"
	opOverdue        op = "critical-overdue"
	opTick           op = "tick"
	opOldestProtocol op = "oldest-edition"
	opRemoveLost     op = "lose-node"
)

// command is a request to change the cluster state, which the leader evaluates. Op determines which of the optional
// fields are used.
type command struct {
	Version int `json:"v"` // always commandVersion
	// RequestID identifies the request. A retry with the same id gets the result of the first attempt.
	RequestID string `json:"req"`
	Op        op     `json:"op"`
	// At is the leader's wall time, in Unix milliseconds.
	At int64 `json:"at"`
	// Node is the sender, as authenticated by the leader.
	Node string `json:"node"`
	// ID is a rebuild id, the cluster id or a node name, depending on Op.
	ID    string `json:"id,omitempty"`
	Token uint64 `json:"token,omitempty"`
	// Renewed is the serial of the last renewal that the leader has seen. The command is stale after a later one.
	Renewed         uint64 `json:"renewed,omitempty"`
	ProtocolVersion int    `json:"edition,omitempty"`
	// TTL is the duration of a lease or of a pause.
	TTL time.Duration `json:"ttl,omitempty"`
	// Operator is the name of the operator who gave the command.
	Operator string              `json:"reason,omitempty"`
	Request  *model.LeaseRequest `json:"request,omitempty"`
	Record   *model.Record       `json:"record,omitempty"`
	Pause    *model.Pause        `json:"pause,omitempty"`
	Removed  []removal           `json:"removed,omitempty"`
	Primary  *primaryRecord      `json:"primary,omitempty"`
	Backups  *model.BackupUpdate `json:"backups,omitempty"`
	// Epoch is the expected version of the record that Primary or Set replaces.
	Epoch uint64 `json:"was,omitempty"`
	// Set holds the cluster-wide settings to change. A nil value unsets its key.
	Set    map[string]*string `json:"set,omitempty"`
	Config *clusterSettings   `json:"config,omitempty"`
	// Missing describes the data loss of the failover whose StartEpoch equals Epoch.
	Missing *state.Missing `json:"missing,omitempty"`
	// Accepted has the details of opAccept.
	Accepted *model.Acceptance `json:"accepted,omitempty"`
	// Restore and Restored are the details of opBeginRestore and opCompleteRestore.
	Restore  *state.Restore        `json:"restore,omitempty"`
	Restored *model.RestoredServer `json:"restored,omitempty"`
	// EndRepair makes opRenew end the row repair.
	EndRepair bool `json:"end_repair,omitempty"`

	// The leader fills in the remaining fields. They are not serialised, so no other node can set them.

	clockStep    int64       // how far the leader's wall clock has jumped since the last command, in milliseconds
	knownRecords coreRecords // the newest records that the leader knows, from its log or from other members
	term         uint64      // the Raft term in which the command is evaluated
}

// resultCode classifies the result of a command.
type resultCode string

const (
	codeOK      resultCode = "ok"
	codeRefused resultCode = "refused" // a guard has definitely refused the command
	codeStale   resultCode = "stale"   // the command's token or epoch is not the current one
	codeInvalid resultCode = "invalid" // the command is malformed, or the leader does not know it

	// codeMigrated means that the migration took the command's place in the log. It never leaves the leader.
	codeMigrated resultCode = "migrated"
)

// commandResult is the leader's response to a command. It is sent once the command's write is committed.
type commandResult struct {
	Code      resultCode       `json:"code"`
	ClusterID string           `json:"cluster_id,omitempty"`
	Lease     *model.LeaseInfo `json:"lease,omitempty"`
	Refusal   *model.Refusal   `json:"refusal,omitempty"`
	Reason    string           `json:"reason,omitempty"`
	// Index is the index of the Raft log entry that produced this result.
	Index uint64 `json:"index,omitempty"`
	// Primary is the leader's primary record, in response to a read barrier or opUpdatePrimary. It is not cached in
	// clusterState.RecentResults.
	Primary *primaryRecord `json:"primary,omitempty"`
}

// refused returns the result of a command that a safety check forbids. guard is the id of that check.
func refused(guard, reason string) commandResult {
	return commandResult{Code: codeRefused, Refusal: &model.Refusal{Guard: guard, Reason: reason}}
}

// invalid returns the result of a malformed or unknown command.
func invalid(reason string) commandResult { return commandResult{Code: codeInvalid, Reason: reason} }

// randomHex returns n random bytes in hex.
func randomHex(n int) string {
	b := make([]byte, n)
	_, _ = rand.Read(b) // documented never to fail since Go 1.24
	return hex.EncodeToString(b)
}
