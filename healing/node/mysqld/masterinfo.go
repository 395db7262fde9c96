package mysqld

import (
	"context"
	"path/filepath"
	"strconv"
	"strings"

	"resilver/config/secret"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/safefile"
)

// These are zero-based line numbers in MariaDB's master.info, whose first line holds the number of lines. See
// write_master_info in sql/rpl_mi.cc (tested on 10.11 and 11.8).
const (
	masterInfoHostLine = 3 + iota
	masterInfoUserLine
	masterInfoPasswordLine
	masterInfoPortLine
	masterInfoMinLines
)

// maxMasterInfoBytes limits how much of master.info is read.
const maxMasterInfoBytes = 64 << 10

// withMasterInfoPassword returns source with the replication password from MariaDB's master.info. MariaDB does not
// reveal that password through SQL, but the file is readable even while the server is down.
//
// It returns source unchanged if source already has a password, if the file is unreadable, or if the file describes
// another source. Without a password, resilver falls back on the configuration key mysql.replication.
func withMasterInfoPassword(datadir string, source mysql.SourceConfig) mysql.SourceConfig {
	if !source.Password.IsZero() || datadir == "" {
		return source
	}

	name := "master.info"
	if source.Channel != "" {
		name = "master-" + strings.ToLower(source.Channel) + ".info"
	}
	text, err := safefile.ReadFile(filepath.Join(datadir, name), maxMasterInfoBytes)
	lines := strings.Split(string(text), "\n")
	if err != nil || len(lines) < masterInfoMinLines {
		return source
	}

	isSameSource := lines[masterInfoHostLine] == source.Host &&
		lines[masterInfoUserLine] == source.User &&
		lines[masterInfoPortLine] == strconv.Itoa(source.Port)
	if isSameSource {
		source.Password = secret.New(lines[masterInfoPasswordLine])
	}
	return source
}

// ReplicaStart returns two facts that help explain why MariaDB is not replicating after a start. One is whether its
// options let replication start automatically. The other is whether master.info is damaged.
func (m *Instance) ReplicaStart(ctx context.Context, obs state.Observation) (mysql.ReplicaStart, error) {
	skippedBy, err := m.startOptionOrigins(ctx, obs, skipsReplicaStart)
	if err != nil {
		return mysql.ReplicaStart{}, err
	}
	return mysql.ReplicaStart{Automatic: len(skippedBy) == 0, SourceDamaged: isMasterInfoDamaged(obs.Datadir)}, nil
}

// skipsReplicaStart reports whether the options enable skip-slave-start.
func skipsReplicaStart(options []string) bool {
	// Here "skip" is part of the name. ParseOptions would take it for a negation, and drop the value.
	renamed := make([]string, len(options))
	for i, option := range options {
		renamed[i] = strings.Replace(option, "skip", "no", 1)
	}
	return sandbox.ParseOptions(renamed)["no_slave_start"] == "ON"
}

// isMasterInfoDamaged reports whether master.info is truncated. A missing file is not damaged, because RESET SLAVE ALL
// deletes it.
func isMasterInfoDamaged(datadir string) bool {
	text, err := safefile.ReadFile(filepath.Join(datadir, "master.info"), maxMasterInfoBytes)
	return err == nil && !strings.Contains(string(text), "\nEND_MARKER")
}
