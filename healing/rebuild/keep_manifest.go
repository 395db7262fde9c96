package rebuild

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"resilver/healing/datadir"
	"resilver/watchdog/state"
)

// Manifest says what a backup is: manifest.json, beside data/.
type Manifest struct {
	Version       int            `json:"version"`
	ID            string         `json:"id"`
	Cluster       string         `json:"cluster"`
	Node          string         `json:"node"` // where it was made
	Donor         string         `json:"donor"`
	DonorUUID     string         `json:"donor_server_uuid"` // on MariaDB server-id:<server_id>
	Method        string         `json:"method"`
	Flavor        string         `json:"flavor"`
	ServerVersion string         `json:"server_version"`
	Executed      string         `json:"gtid_executed"`
	Taken         state.Stamp    `json:"taken"` // when the copy had been rehearsed
	Bytes         int64          `json:"bytes"`
	FileCount     int            `json:"file_count"`
	FilesSHA256   string         `json:"files_sha256"` // of the lines that sha256sum -c reads
	Files         []datadir.File `json:"files"`
	Restore       []string       `json:"restore"`
}

const manifestVersion = 1

func (r *Rebuild) manifest(files []datadir.File) ([]byte, error) {
	m := Manifest{
		Version: manifestVersion, ID: r.j.Record.ID, Cluster: r.o.ClusterName, Node: r.o.Node,
		Donor: r.j.Record.Donor, DonorUUID: r.donor.ServerUUID,
		Method: r.j.Record.Method, Flavor: r.donor.Flavor, ServerVersion: r.donor.Version,
		Executed: r.j.Executed, Taken: state.StampOf(time.Now()), FileCount: len(files), Files: files,
		Restore: []string{
			"Check it: jq -r '.files[] | .sha256 + \"  \" + .path' manifest.json | (cd data && sha256sum -c --quiet)",
			"With mysqld stopped, copy the contents of data/ into an empty datadir that belongs to mysqld's user (cp -a data/. DATADIR; chown -R).",
			"Not in it, because the node that made it keeps them to itself: files of the datadir named " + strings.Join(r.leave(), ", ") + ". Put those that the server needs there, such as keys and certificates, or what its packages want to find.",
			elsewhere(r.donor.Flavor),
			"Start the same release series of the server. It has no source and a server_uuid of its own; events that ran on the primary are disabled.",
			"gtid_executed above is what it holds: to make it a replica, name its source with auto-position (MariaDB: slave_pos) and start replication.",
		},
	}
	sum := sha256.New()
	for _, f := range files {
		m.Bytes += f.Bytes
		fmt.Fprintf(sum, "%s  %s\n", f.SHA256, f.Path)
	}
	m.FilesSHA256 = hex.EncodeToString(sum.Sum(nil))
	out, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("write the manifest: %w", err)
	}
	return append(out, '\n'), nil
}

// elsewhere says what a server finds only where its options say.
func elsewhere(flavor string) string {
	const what = "Everything lies flat in data/. Where the option files name other directories for some of it, move these files there before the first start, or leave the options out: " +
		"innodb_data_home_dir (ibdata*), innodb_log_group_home_dir (#innodb_redo or ib_logfile*), innodb_undo_directory (undo*)"
	if flavor == "mariadb" {
		return what + ", aria_log_dir_path (aria_log*), log_bin (the binary log with its .index and .state; the lines of .index must name the new paths). Else the server does not start, or begins new ones and has lost its gtid_binlog_state."
	}
	return what + ". Else the server does not start, or begins new ones."
}
