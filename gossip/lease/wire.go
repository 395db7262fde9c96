package lease

// What one sidecar asks another, and the answers: JSON over the mutual TLS port.
const (
	askCommand = "command" // propose this command, if you lead
	askStatus  = "status"  // who are you, what do you hold?
	askJoin    = "join"    // add me to the group, if you lead
)

// maxBody bounds a request and an answer, in bytes.
const maxBody = 1 << 20

type question struct {
	Ask     string   `json:"ask"`
	Cluster string   `json:"cluster"`
	Edition int      `json:"edition,omitempty"` // of who asks; absent before the document
	Command *command `json:"command,omitempty"`
	Join    *joiner  `json:"join,omitempty"`
}

// joiner is a node that wants to be a member.
type joiner struct {
	RaftID      string `json:"raft_id"`
	PeerAddress string `json:"peer_address"`
}

type reply struct {
	Answer *answer `json:"answer,omitempty"`
	Status *status `json:"status,omitempty"`
	// NotLeader says that nothing was done; Leader is then the peer address of
	// the leader, as far as the node knows one.
	NotLeader bool   `json:"not_leader,omitempty"`
	Leader    string `json:"leader,omitempty"`
	// Unknown says that the command may yet be committed.
	Unknown string `json:"unknown,omitempty"`
	Error   string `json:"error,omitempty"`
}

// status is what a node says of itself, to form a cluster and to lead it.
type status struct {
	Name        string   `json:"name"`
	Cluster     string   `json:"cluster"`
	ClusterID   string   `json:"cluster_id"`
	RaftID      string   `json:"raft_id"`
	PeerAddress string   `json:"peer_address"`
	Join        []string `json:"join"` // sorted
	// Means are the members that Join names, as this node finds them; absent until all of
	// them are there.
	Means     []string `json:"means,omitempty"`
	Empty     bool     `json:"empty"`
	Leader    string   `json:"leader"` // peer address
	LastIndex uint64   `json:"last_index"`
	Edition   int      `json:"edition,omitempty"`
	records            // the primary and the settings as its copy has them
	Count     *count   `json:"count,omitempty"`
	// Where a majority is lost: how new its log is, and whether it forms a new group.
	LastTerm uint64 `json:"last_term,omitempty"`
	Founding bool   `json:"founding,omitempty"`
}
