package archive

import (
	"strings"

	"resilver/watchdog/state"
)

// Manifest says what an archive holds.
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
	// Objects were made by SQL on this node alone; how is in objects.sql. Their
	// rows are in the old datadir.
	Objects []string `json:"objects,omitempty"`
}

// ManifestName is its file.
const ManifestName = "manifest.json"

// File is one log of an archive.
type File struct {
	Name         string      `json:"name"`
	GTIDs        string      `json:"gtids"`
	Transactions int         `json:"transactions"`
	Bytes        int64       `json:"bytes"`
	SHA256       string      `json:"sha256"`
	Sources      []FileRange `json:"sources"`
	// SkipReason is why the commands leave it out; empty: they do not.
	SkipReason string `json:"not_replayed,omitempty"`
}

// reasonAutomatic is said of transactions that a server may have written by itself.
const reasonAutomatic = "maintenance statements, and statements that only empty or drop an object; the server may have logged these automatically"

// FileRange is where in the server's own logs events were.
type FileRange struct {
	File string `json:"file"`
	From int64  `json:"from"`
	To   int64  `json:"to"`
}

// dropGTIDLines has sed leave out the lines by which MariaDB's tool keeps a transaction's number.
// It takes whole lines, as a statement may have a text with part of one.
const dropGTIDLines = `\,^/[*]M?!100001 SET @@session[.](gtid_seq_no|server_id)=[0-9]+[*]//[*]![*]/;$,d`

// replayCommands are the commands that replay an archive, run in its directory. The
// first makes new transactions of it, as for the primary; the second, on MySQL,
// keeps their ids. The tool is run for each file: only at its end it leaves the
// last id. MariaDB's cannot keep them: a table that is created with its rows
// takes two. What a server may have written by itself is in none.
func replayCommands(m Manifest) []string {
	each, same := []string{}, []string{}
	for _, f := range m.Files {
		if f.SkipReason != "" {
			continue
		}
		if m.Flavor == "mariadb" {
			each = append(each, "mariadb-binlog --loose-skip-gtid-strict-mode "+f.Name+" | sed -E '"+dropGTIDLines+"'")
			continue
		}
		each, same = append(each, "mysqlbinlog --skip-gtids "+f.Name), append(same, "mysqlbinlog "+f.Name)
	}
	if len(each) == 0 {
		return each
	}
	if m.Flavor == "mariadb" {
		return []string{pipeInto(each, "mariadb --binary-mode")}
	}
	return []string{pipeInto(each, "mysql --binary-mode"), pipeInto(same, "mysql --binary-mode")}
}

func pipeInto(list []string, into string) string {
	return "{ " + strings.Join(list, " && ") + "; } | " + into
}
