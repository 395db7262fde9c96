package backup

import (
	"resilver/healing/node/datadir"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// The values of Manifest.Version.
const (
	VersionDirectory = 1 // the files are in ID/data/, as `resilver backup --to` writes them
	VersionArchive   = 2 // the files are in the object that Manifest.Archive describes
)

// Names within a backup's directory. The archive also contains manifestName and dataDir.
const (
	manifestName  = "manifest.json"
	dataDir       = "data"
	archiveName   = "data.tar.zst"
	encryptedName = archiveName + ".age"
)

// maxManifestBytes allows for about a million files.
const maxManifestBytes = 256 << 20

// Manifest describes a backup. It is stored as manifest.json, next to the data.
//
// An archive contains a second, full manifest, which [Backup.Unpack] returns. The one next to the archive lacks Files.
// If the archive is encrypted, it also lacks Events and the names of tables, because all reveal the names of schemas.
type Manifest struct {
	Version       int         `json:"version"`
	ID            string      `json:"id"`
	Cluster       string      `json:"cluster"`
	ClusterID     string      `json:"cluster_id,omitempty"`
	Scheduled     bool        `json:"scheduled,omitempty"` // only such backups expire
	Node          string      `json:"node"`                // the node that made the backup
	Donor         string      `json:"donor"`
	DonorUUID     string      `json:"donor_server_uuid"` // on MariaDB, server-id:<server_id>
	Method        string      `json:"method"`
	Flavor        string      `json:"flavor"`
	ServerVersion string      `json:"server_version"`
	Executed      string      `json:"gtid_executed"`
	Taken         state.Stamp `json:"taken"` // when the clone had passed its test-start
	Bytes         int64       `json:"bytes"` // of the files, uncompressed
	FileCount     int         `json:"file_count"`
	// DonorClock converts Taken, and the time in ID, to the donor's clock.
	DonorClock state.ClockOffset `json:"donor_clock_offset,omitempty"`
	// FilesSHA256 is the checksum of Files, in the format that sha256sum -c reads. An archive has one checksum for
	// everything instead, and none for each file.
	FilesSHA256 string               `json:"files_sha256,omitempty"`
	Files       []datadir.BackupFile `json:"files,omitempty"`
	Archive     *Archive             `json:"archive,omitempty"`
	Encryption  *Encryption          `json:"encryption,omitempty"`
	// StartupOptions are the options that mysqld needs to open the data or to replay DDL on it, such as innodb_page_size.
	StartupOptions map[string]string `json:"startup_options,omitempty"`
	Plugins        []string          `json:"plugins,omitempty"`
	Events         []state.Event     `json:"events,omitempty"` // those that were enabled on the primary
	// Incomplete lists the tables whose rows the clone method could not copy. It is nil in a complete backup.
	Incomplete *model.EngineTables `json:"incomplete,omitempty"`
	// MemoryTables are empty, as after a restart. They do not make a backup incomplete.
	MemoryTables *model.EngineTables `json:"memory_tables,omitempty"`
	// Settings are the primary's when the backup was taken. Next to an archive, they have only Unrecorded. They are nil in
	// backups of release 0.6.
	Settings *model.DataSettings `json:"settings,omitempty"`
	Restore  []string            `json:"restore"`
}

// Archive describes the object that holds a backup's files, or a segment's transactions.
type Archive struct {
	Name      string `json:"name"`
	Bytes     int64  `json:"bytes"`
	SHA256    string `json:"sha256"`    // of the object as it is stored
	Encrypted bool   `json:"encrypted"` // with age
}

// Encryption says which keys a server needs to start on a backup. They are not part of the backup.
type Encryption struct {
	KeyStore  string `json:"key_store"`
	KeyFile   string `json:"key_file"`             // on the node that made the backup
	MasterKey string `json:"master_key,omitempty"` // its name; only for MySQL
}

// archiveNameFor returns the name of a backup's archive.
func archiveNameFor(encrypted bool) string {
	if encrypted {
		return encryptedName
	}
	return archiveName
}

// SetEvents records which scheduled events are enabled on the primary. status and err are the primary's answer. Unless
// that shows a writable server, the primary's record in Raft stands in. SetEvents returns err if it has no such record.
func (m *Manifest) SetEvents(record *state.PrimaryRecord, status *model.SwitchoverStatus, err error) error {
	switch {
	case err == nil && status.Observation.Writable():
		m.Events = status.PrimarySettings.Events
	case record.ChangeInProgress(): // the events are disabled on all servers now
		m.Events, err = record.RoleChange.Events, nil
	case record.CurrentLease() != nil:
		m.Events, err = record.CurrentLease().Events, nil
	case err == nil:
		m.Events = status.PrimarySettings.Events
	}
	return err
}
