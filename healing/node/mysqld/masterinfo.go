package mysqld

import (
	"path/filepath"
	"strconv"
	"strings"

	"resilver/config/secret"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/safefile"
)

// Lines of MariaDB's master.info, counted from the first, which is their number
// (write_master_info in sql/rpl_mi.cc; tried on 10.11 and 11.8).
const (
	infoHost = 3 + iota
	infoUser
	infoPassword
	infoPort
	infoLines
)

// maxInfo bounds what is read of the file, in bytes.
const maxInfo = 64 << 10

// withStored adds the password that MariaDB has stored for its source. It shows
// it to no account, but has it in a file of the datadir, also once it is dead. A
// file that tells of another source is an old one; it, and one that cannot be
// read, tell nothing, and mysql.replication is asked.
func withStored(datadir string, c mysql.SourceConfig) mysql.SourceConfig {
	if !c.Password.IsZero() || datadir == "" {
		return c
	}
	name := "master.info"
	if c.Channel != "" {
		name = "master-" + strings.ToLower(c.Channel) + ".info"
	}
	text, err := safefile.ReadFile(filepath.Join(datadir, name), maxInfo)
	line := strings.Split(string(text), "\n")
	if err == nil && len(line) >= infoLines && line[infoHost] == c.Host && line[infoUser] == c.User && line[infoPort] == strconv.Itoa(c.Port) {
		c.Password = secret.New(line[infoPassword])
	}
	return c
}
