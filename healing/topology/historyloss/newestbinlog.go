package historyloss

import (
	"os"
	"path/filepath"
	"sync"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/mysql/binlog"
)

// NewestBinlog provides the name of this server's newest binary log for its gossip report. The other
// nodes' Detectors use the name to recognize a reset.
type NewestBinlog struct {
	LastSeen mysqld.LastSeenReader

	mu           sync.Mutex
	indexModTime time.Time // of the binary log index when name was read
	name         string
}

// Name returns the name of this node's newest binary log, or "" if it is unknown. It is called for every gossip report,
// so it reads the binary logs only if their index file has changed.
func (n *NewestBinlog) Name() string {
	local, err := n.LastSeen.LastSeen()
	index := local.Paths["log_bin_index"]
	if err != nil || index == "" {
		return ""
	}
	if !filepath.IsAbs(index) {
		index = filepath.Join(local.Datadir, index)
	}

	info, err := os.Stat(index)
	if err != nil {
		return ""
	}

	n.mu.Lock()
	defer n.mu.Unlock()

	if n.name != "" && info.ModTime().Equal(n.indexModTime) {
		return n.name
	}

	logs := binlog.Logs{Datadir: local.Datadir, Index: index, Basename: local.Paths["log_bin_basename"]}
	n.name, err = logs.Newest()
	if err != nil {
		n.name = ""
	}
	n.indexModTime = info.ModTime()
	return n.name
}
