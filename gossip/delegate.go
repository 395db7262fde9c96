package gossip

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/hashicorp/memberlist"
)

// delegate implements memberlist's callbacks. memberlist holds its lock while it reports membership events and
// conflicts, so the callbacks must not block or call back into memberlist.
type delegate struct{ g *Gossip }

var (
	_ memberlist.Delegate         = delegate{}
	_ memberlist.EventDelegate    = delegate{}
	_ memberlist.ConflictDelegate = delegate{}
)

// NodeMeta returns this node's encoded metadata. [New] has already checked that it fits memberlist's limit.
func (d delegate) NodeMeta(limit int) []byte {
	if len(d.g.meta) > limit {
		return nil
	}
	return d.g.meta
}

// NotifyMsg receives a broadcast report, and forwards it to the other members if it is new.
func (d delegate) NotifyMsg(data []byte) {
	var msg reportMessage
	if err := json.Unmarshal(data, &msg); err != nil { // msg keeps no reference to memberlist's buffer
		d.g.metrics.reports.WithLabelValues("malformed").Inc()
		return
	}

	if d.g.mergeReport(msg, time.Now()) != reportAccepted {
		return
	}
	if encoded, err := msg.encode(); err == nil {
		d.g.queueBroadcast(msg.Report.Node, encoded)
	}
}

// GetBroadcasts returns the queued reports that fit into memberlist's next packet.
func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	return d.g.queue.GetBroadcasts(overhead, limit)
}

// LocalState returns all known reports, for a full state exchange with another member.
func (d delegate) LocalState(bool) []byte {
	encoded, err := d.g.reports.encodeAll(time.Now())
	if err != nil {
		d.g.log.Error("cannot encode health reports", "err", err)
		return nil
	}
	return encoded
}

// MergeRemoteState merges the reports that another member has sent in a full state exchange.
func (d delegate) MergeRemoteState(data []byte, _ bool) {
	if len(data) == 0 {
		return
	}

	var messages []reportMessage
	if err := json.Unmarshal(data, &messages); err != nil {
		d.g.metrics.reports.WithLabelValues("malformed").Inc()
		return
	}

	now := time.Now()
	for _, msg := range messages {
		d.g.mergeReport(msg, now)
	}
}

func (d delegate) NotifyJoin(n *memberlist.Node)   { d.g.updateMember(n, true) }
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.g.updateMember(n, true) }
func (d delegate) NotifyLeave(n *memberlist.Node)  { d.g.updateMember(n, false) }

// NotifyConflict is called when two members have the same name. Only a conflict over this node's name is recorded.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	if existing.Name == d.g.opts.Name {
		d.g.recordNameConflict(other.Address())
	}
}

// reportBroadcast is an encoded report in memberlist's queue. It replaces any queued report about the same node.
type reportBroadcast struct {
	node string
	msg  []byte
}

var _ memberlist.NamedBroadcast = (*reportBroadcast)(nil)

func (b *reportBroadcast) Name() string    { return b.node }
func (b *reportBroadcast) Message() []byte { return b.msg }
func (b *reportBroadcast) Finished()       {}

func (b *reportBroadcast) Invalidates(other memberlist.Broadcast) bool {
	queued, ok := other.(*reportBroadcast)
	return ok && queued.node == b.node
}

// memberMeta is the constant metadata that memberlist distributes with each member. The JSON keys are short, because
// memberlist allows only 512 bytes.
type memberMeta struct {
	PeerAddress string `json:"p,omitempty"`
	RaftID      string `json:"r,omitempty"`
	Version     string `json:"v,omitempty"`
	Arbiter     bool   `json:"a,omitempty"`
	Protocol    int    `json:"e,omitempty"` // absent from 0.6 and earlier releases
}

// encode returns the metadata as JSON. It fails if the result exceeds the limit, because memberlist would panic.
func (m memberMeta) encode() ([]byte, error) {
	encoded, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode gossip metadata: %w", err)
	}
	if len(encoded) > memberlist.MetaMaxSize {
		return nil, fmt.Errorf("peer address, raft id and version total %d bytes: gossip metadata is limited to %d",
			len(encoded), memberlist.MetaMaxSize)
	}
	return encoded, nil
}

// decodeMeta parses a member's metadata. It returns the zero value if the data is malformed.
func decodeMeta(data []byte) memberMeta {
	var meta memberMeta
	if err := json.Unmarshal(data, &meta); err != nil {
		return memberMeta{}
	}
	return meta
}
