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

// Lines of MariaDB's master.info, counted from the first, which is their number
// (write_master_info in sql/rpl_mi.cc; tried on 10.11 and 11.8).
const (
	masterInfoHostLine = 3 + iota
	masterInfoUserLine
	masterInfoPasswordLine
	masterInfoPortLine
	masterInfoMinLines
)

// maxMasterInfoBytes bounds what is read of the file, in bytes.
const maxMasterInfoBytes = 64 << 10

// withMasterInfoPassword adds the password that MariaDB has stored for its source. It shows
// it to no account, but has it in a file of the datadir, also once it is dead. A
// file that tells of another source is an old one; it, and one that cannot be
// read, tell nothing, and mysql.replication is asked.
func withMasterInfoPassword(datadir string, c mysql.SourceConfig) mysql.SourceConfig {
	if !c.Password.IsZero() || datadir == "" {
		return c
	}
	name := "master.info"
	if c.Channel != "" {
		name = "master-" + strings.ToLower(c.Channel) + ".info"
	}
	text, err := safefile.ReadFile(filepath.Join(datadir, name), maxMasterInfoBytes)
	line := strings.Split(string(text), "\n")
	if err == nil && len(line) >= masterInfoMinLines && line[masterInfoHostLine] == c.Host && line[masterInfoUserLine] == c.User && line[masterInfoPortLine] == strconv.Itoa(c.Port) {
		c.Password = secret.New(line[masterInfoPasswordLine])
	}
	return c
}

// ReplicaStart reads from MariaDB's options and master.info whether replication should have started with it.
func (m *Instance) ReplicaStart(ctx context.Context, obs state.Observation) (mysql.ReplicaStart, error) {
	skippedBy, err := m.startOptionOrigins(ctx, obs, skipsReplicaStart)
	if err != nil {
		return mysql.ReplicaStart{}, err
	}
	return mysql.ReplicaStart{Automatic: len(skippedBy) == 0, SourceDamaged: isMasterInfoDamaged(obs.Datadir)}, nil
}

func skipsReplicaStart(options []string) bool {
	// Here "skip" is part of the name. ParseOptions would take it for a negation, and drop the value.
	renamed := make([]string, len(options))
	for i, option := range options {
		renamed[i] = strings.Replace(option, "skip", "no", 1)
	}
	return sandbox.ParseOptions(renamed)["no_slave_start"] == "ON"
}

// isMasterInfoDamaged is false for a missing file, which is what RESET SLAVE ALL leaves.
func isMasterInfoDamaged(datadir string) bool {
	text, err := safefile.ReadFile(filepath.Join(datadir, "master.info"), maxMasterInfoBytes)
	return err == nil && !strings.Contains(string(text), "\nEND_MARKER")
}
