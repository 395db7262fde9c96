package consensus

import (
	"crypto/rand"
	"encoding/hex"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// commandVersion is that of the commands of all releases; another one is answered with codeInvalid.
const commandVersion = 1

// op is what a command asks for.
type op string

// The operations. The ones marked local are proposed by the leader alone and
// never accepted from another node.
const (
	opInit            op = "init-cluster" // local
	opAcquire         op = "acquire"
	opRenew           op = "renew"
	opEnterCritical   op = "enter-critical"
	opRelease         op = "release"
	opExpire          op = "expire"           // local
	opOverdue         op = "critical-overdue" // local
	opTick            op = "tick"             // local
	opOldestProtocol  op = "oldest-edition"   // local
	opPause           op = "pause"
	opResume          op = "resume"
	opAck             op = "ack"
	opAccept          op = "accept"
	opRemove          op = "remove-node"
	opSetPrimary      op = "set-primary"
	opUpdatePrimary   op = "switch"
	opRemoveLost      op = "lose-node" // local
	opConfigure       op = "configure"
	opCountLoss       op = "count-loss"
	opAckLoss         op = "ack-loss"
	maxRequestIDBytes    = 200
)

// command is what the leader judges. Node is who asks, as the leader has authenticated it; At is
// the leader's wall time.
type command struct {
	V               int                 `json:"v"`
	RequestID       string              `json:"req"` // a repeat gets the first answer
	Op              op                  `json:"op"`
	At              int64               `json:"at"` // milliseconds since 1970
	Node            string              `json:"node"`
	ID              string              `json:"id,omitempty"` // rebuild id, or the cluster's id
	Token           uint64              `json:"token,omitempty"`
	Renewed         uint64              `json:"renewed,omitempty"`
	ProtocolVersion int                 `json:"edition,omitempty"`
	TTL             time.Duration       `json:"ttl,omitempty"` // of a lease, or of a pause
	Reason          string              `json:"reason,omitempty"`
	Request         *model.LeaseRequest `json:"request,omitempty"`
	Record          *model.Record       `json:"record,omitempty"`
	Pause           *model.Pause        `json:"pause,omitempty"`
	Removed         []removal           `json:"removed,omitempty"`
	Primary         *primaryRecord      `json:"primary,omitempty"`
	Epoch           uint64              `json:"was,omitempty"` // number of the record that Primary, or Set, is to follow
	// Set are keys of the configuration for all nodes; null takes one back.
	Set    map[string]*string `json:"set,omitempty"`
	Config *clusterSettings   `json:"config,omitempty"`
	// Missing is about the failover whose Switch.StartEpoch is Was.
	Missing *state.Missing `json:"missing,omitempty"`
	// Accepted has the details of opAccept. Older releases neither send nor read it.
	Accepted *model.Acceptance `json:"accepted,omitempty"`
	// EndRepair makes opRenew end the row repair. An older leader only renews, and has no repair lease.
	EndRepair bool `json:"end_repair,omitempty"`

	// What the leader adds, and no other node can say.
	clockStep    int64 // of its clock since the last command, in milliseconds
	knownRecords coreRecords
	term         uint64
}

// resultCode is the kind of an answer.
type resultCode string

// The answers: done, a definite no by a guard, a token that is not in force,
// and a command that the leader does not know.
const (
	codeOK      resultCode = "ok"
	codeRefused resultCode = "refused"
	codeStale   resultCode = "stale"
	codeInvalid resultCode = "invalid"
)

// commandResult is what is said to a command, once its write is committed.
type commandResult struct {
	Code      resultCode       `json:"code"`
	ClusterID string           `json:"cluster_id,omitempty"`
	Lease     *model.LeaseInfo `json:"lease,omitempty"`
	Refusal   *model.Refusal   `json:"refusal,omitempty"`
	Reason    string           `json:"reason,omitempty"`
	Index     uint64           `json:"index,omitempty"` // of the entry that gave this answer
	// Primary is the leader's record, where it was asked to confirm or to switch that. No copy keeps it.
	Primary *primaryRecord `json:"primary,omitempty"`
}

func refused(guard, reason string) commandResult {
	return commandResult{Code: codeRefused, Refusal: &model.Refusal{Guard: guard, Reason: reason}}
}

func invalid(reason string) commandResult { return commandResult{Code: codeInvalid, Reason: reason} }

// randomHex returns n random bytes in hex.
func randomHex(n int) string {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails, by its contract since Go 1.24
	return hex.EncodeToString(b)
}

// What one sidecar asks another, and the answers: JSON over the mutual TLS port.
const (
	methodCommand = "command" // propose this command, if you lead
	methodRelay   = "relay"   // have this command of mine proposed, even if you do not lead
	methodRelayed = "relayed" // propose this command of another member, if you lead
	methodStatus  = "status"  // who are you, what do you hold?
	methodJoin    = "join"    // add me to the group, if you lead
)

// maxBodyBytes bounds a request and an answer, in bytes.
const maxBodyBytes = 1 << 20

type rpcRequest struct {
	Method          string       `json:"ask"`
	Cluster         string       `json:"cluster"`
	ProtocolVersion int          `json:"edition,omitempty"` // of who asks; absent before the document
	Command         *command     `json:"command,omitempty"`
	Join            *joinRequest `json:"join,omitempty"`
}

// joinRequest is a node that wants to be a member.
type joinRequest struct {
	RaftID      string `json:"raft_id"`
	PeerAddress string `json:"peer_address"`
}

type rpcResponse struct {
	Result *commandResult `json:"answer,omitempty"`
	Status *nodeStatus    `json:"status,omitempty"`
	// NotLeader says that nothing was done; Leader is then the peer address of
	// the leader, as far as the node knows one.
	NotLeader bool   `json:"not_leader,omitempty"`
	Leader    string `json:"leader,omitempty"`
	// Unknown says that the command may yet be committed.
	Unknown string `json:"unknown,omitempty"`
	Error   string `json:"error,omitempty"`
}

// nodeStatus is what a node says of itself, to form a cluster and to lead it.
type nodeStatus struct {
	Name        string   `json:"name"`
	Cluster     string   `json:"cluster"`
	ClusterID   string   `json:"cluster_id"`
	RaftID      string   `json:"raft_id"`
	PeerAddress string   `json:"peer_address"`
	Join        []string `json:"join"` // sorted
	// ResolvedJoin are the members that Join names, as this node finds them; absent until all of
	// them are there.
	ResolvedJoin    []string      `json:"means,omitempty"`
	Empty           bool          `json:"empty"`
	Leader          string        `json:"leader"` // peer address
	LastIndex       uint64        `json:"last_index"`
	ProtocolVersion int           `json:"edition,omitempty"`
	coreRecords                   // the primary and the settings as its copy has them
	Clock           *clockReading `json:"count,omitempty"`
	// Where a majority is lost: how new its log is, and whether it forms a new group.
	LastTerm   uint64 `json:"last_term,omitempty"`
	Recovering bool   `json:"founding,omitempty"`
}
