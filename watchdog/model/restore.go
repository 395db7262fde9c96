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
}

// RestoredServer describes the server that a restore promotes.
type RestoredServer struct {
	ServerUUID string        `json:"server"`
	Executed   string        `json:"executed"`
	Events     []state.Event `json:"events,omitempty"` // the scheduled events to enable
}
