package state

import (
	"slices"
)

// BackupSettings lets the nodes compare their backup keys. No node ever adopts another's. Store, Endpoint, Schedule and
// Recipients are short digests, so that the report still fits into a gossip packet. They are empty if the key is not set.
type BackupSettings struct {
	Store      string `json:"s,omitempty"`
	Endpoint   string `json:"e,omitempty"` // set for every S3 store, and for no directory
	Schedule   string `json:"c,omitempty"`
	Keep       string `json:"k"` // a duration; never empty, so only a node that reports nothing has the zero value
	Weekly     int    `json:"w,omitempty"`
	Monthly    int    `json:"m,omitempty"`
	Recipients string `json:"r,omitempty"`
	Archive    bool   `json:"a,omitempty"`
}

// EncryptingPeers returns the other data nodes that encrypt their backups. The last report of a node that is down counts.
func (v View) EncryptingPeers() []string {
	return slices.DeleteFunc(v.Names(), func(name string) bool {
		return name == v.Self || v.Nodes[name].Backup.Recipients == ""
	})
}
