package model

import "resilver/watchdog/state"

// BackupSummary is what the safety checks and the plan of a restore need to know about a backup.
type BackupSummary struct {
	ID            string      `json:"id" api:"public"`
	Location      string      `json:"location" api:"public"`
	Cluster       string      `json:"cluster" api:"public"`
	ClusterID     string      `json:"cluster_id" api:"public"`
	Node          string      `json:"node" api:"public"` // the node that made it
	Taken         state.Stamp `json:"taken"`
	Flavor        string      `json:"flavor" api:"public"`
	ServerVersion string      `json:"server_version" api:"public"`
	Executed      string      `json:"gtid_executed" api:"public"`
	Bytes         int64       `json:"bytes"` // when unpacked
	// Encrypted means that the server had encrypted the data. MasterKey is the name of MySQL's key.
	Encrypted bool   `json:"encrypted,omitempty"`
	MasterKey string `json:"master_key,omitempty" api:"-"`
	// StartupOptions are the options without which mysqld cannot use the data.
	StartupOptions map[string]string `json:"startup_options,omitempty" api:"-"`
	// SettingsWarning says which of the primary's settings the backup lacks.
	SettingsWarning string `json:"settings_warning,omitempty"`
	// Incomplete and MemoryTables list the tables whose rows the backup lacks.
	Incomplete   *EngineTables `json:"incomplete,omitempty"`
	MemoryTables *EngineTables `json:"memory_tables,omitempty"`
	// Faults are what is known against the backup.
	Faults BackupFaults `json:"faults,omitempty" api:"public"`
	// Replay is set if archived transactions are applied to the backup.
	Replay *Replay `json:"replay,omitempty" api:"public"`
}

// Restored returns the GTID set that the restored data is to have.
func (b *BackupSummary) Restored() string {
	if b.Replay != nil {
		return b.Replay.Executed
	}
	return b.Executed
}

// RestoreTarget is the point at which a point-in-time restore ends. The zero value is the end of the binary log archive.
type RestoreTarget struct {
	Time   state.Stamp `json:"time,omitzero"`                 // includes the transactions that were committed before it
	Before string      `json:"before,omitempty" api:"public"` // includes the transactions that precede this GTID
}

// Replay describes the archived transactions that lead from a backup to a target.
type Replay struct {
	Target RestoreTarget `json:"target" api:"public"`
	// Executed is the GTID set at the target, and Time is when the cluster had it.
	Executed string      `json:"gtid_executed" api:"public"`
	Time     state.Stamp `json:"time"`
	// LastIncluded and FirstExcluded are the transactions on either side of the target, if the archive has them.
	LastIncluded  *ArchivedTransaction `json:"last_included" api:"public"`
	FirstExcluded *ArchivedTransaction `json:"first_excluded" api:"public"`
	// Warning says why the restore may fail, or have less than the operator expects.
	Warning string `json:"warning,omitempty" api:"status"`

	Timeline    int   `json:"timeline"` // 0 if the backup is newer than the archive, so that nothing is replayed
	LastSegment int   `json:"last_segment"`
	Segments    int   `json:"segments"` // how many are read
	Bytes       int64 `json:"bytes"`    // of those segments, uncompressed; an estimate
}

// ArchivedTransaction identifies a transaction in the binary log archive.
type ArchivedTransaction struct {
	GTID      string      `json:"gtid" api:"public"`
	Committed state.Stamp `json:"committed"`
}

// RestoredServer describes the server that a restore promotes.
type RestoredServer struct {
	ServerUUID string        `json:"server"`
	Executed   string        `json:"executed"`
	Events     []state.Event `json:"events,omitempty"` // the scheduled events to enable
}
