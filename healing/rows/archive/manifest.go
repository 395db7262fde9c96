package archive

import (
	"strings"

	"resilver/watchdog/state"
)

// Manifest describes the content of an archive.
type Manifest struct {
	Version       int         `json:"version"`
	Rebuild       string      `json:"rebuild"`
	Node          string      `json:"node"`
	Flavor        string      `json:"flavor"`
	ServerVersion string      `json:"server_version"`
	ServerUUID    string      `json:"server_uuid"`
	ServerID      uint32      `json:"server_id"`
	Time          state.Stamp `json:"time"`
	GTIDs         string      `json:"gtids"`
	Transactions  int         `json:"transactions"`
	Bytes         int64       `json:"bytes"`
	Files         []File      `json:"files"` // in the order in which they are replayed
	Replay        []string    `json:"replay"`
	// Unacknowledged means that no client received an OK for these transactions.
	Unacknowledged bool `json:"unacknowledged,omitempty"`
	// Objects exist only on this node. objects.sql has their definitions, and the old datadir their rows.
	Objects []string `json:"objects,omitempty"`
}

// ManifestName is the manifest's file name within an archive.
const ManifestName = "manifest.json"

// File is one binary log in an archive.
type File struct {
	Name         string      `json:"name"`
	GTIDs        string      `json:"gtids"`
	Transactions int         `json:"transactions"`
	Bytes        int64       `json:"bytes"`
	SHA256       string      `json:"sha256"`
	Sources      []FileRange `json:"sources"`
	// SkipReason, if set, is why the replay commands leave this file out.
	SkipReason string `json:"not_replayed,omitempty"`
}

// reasonAutomatic is the File.SkipReason of transactions that the server may have logged without a client.
const reasonAutomatic = "maintenance statements, and statements that only empty or drop an object; the server may have logged these automatically"

// FileRange is a byte range in one of the server's own logs.
type FileRange struct {
	File string `json:"file"`
	From int64  `json:"from"`
	To   int64  `json:"to"`
}

// dropGTIDLines is a sed script that deletes the lines with which mariadb-binlog preserves a transaction's GTID. It
// matches whole lines, because a string literal in a statement may contain part of one.
const dropGTIDLines = `\,^/[*]M?!100001 SET @@session[.](gtid_seq_no|server_id)=[0-9]+[*]//[*]![*]/;$,d`

// replayCommands returns the shell commands that replay an archive from its directory, without its skipped files. The
// first creates new transactions, for use on the primary. On MySQL, a second one preserves the GTIDs. MariaDB cannot
// do that, because replaying CREATE TABLE ... SELECT takes two GTIDs.
//
// The commands run mysqlbinlog or mariadb-binlog once per file, because that tool resets the session's GTID only at the
// end of its input.
func replayCommands(m Manifest) []string {
	var withNewGTIDs, withSameGTIDs []string
	for _, file := range m.Files {
		if file.SkipReason != "" {
			continue
		}
		if m.Flavor == "mariadb" {
			withNewGTIDs = append(withNewGTIDs, "mariadb-binlog --loose-skip-gtid-strict-mode "+file.Name+" | sed -E '"+dropGTIDLines+"'")
		} else {
			withNewGTIDs = append(withNewGTIDs, "mysqlbinlog --skip-gtids "+file.Name)
			withSameGTIDs = append(withSameGTIDs, "mysqlbinlog "+file.Name)
		}
	}

	switch {
	case len(withNewGTIDs) == 0:
		return []string{}
	case m.Flavor == "mariadb":
		return []string{pipeInto(withNewGTIDs, "mariadb --binary-mode")}
	}
	return []string{pipeInto(withNewGTIDs, "mysql --binary-mode"), pipeInto(withSameGTIDs, "mysql --binary-mode")}
}

func pipeInto(commands []string, client string) string {
	return "{ " + strings.Join(commands, " && ") + "; } | " + client
}
