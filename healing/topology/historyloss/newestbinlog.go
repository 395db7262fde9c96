package historyloss

import (
	"os"
	"path/filepath"
	"sync"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/mysql/binlog"
)

// NewestBinlog names the newest binary log of this node's server, for the memory of
// the others' witnesses.
type NewestBinlog struct {
	LastSeen mysqld.LastSeenReader

	mu           sync.Mutex
	indexModTime time.Time // of the index that name was read by
	name         string
}

// Name is empty where it is not known. It is asked for with every report, and
// looks at the logs only where their index has changed.
func (l *NewestBinlog) Name() string {
	last, err := l.LastSeen.LastSeen()
	index := last.Paths["log_bin_index"]
	if err != nil || index == "" {
		return ""
	}
	if !filepath.IsAbs(index) {
		index = filepath.Join(last.Datadir, index)
	}
	info, err := os.Stat(index)
	if err != nil {
		return ""
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.name != "" && info.ModTime().Equal(l.indexModTime) {
		return l.name
	}
	l.name, err = binlog.Logs{Datadir: last.Datadir, Index: index, Basename: last.Paths["log_bin_basename"]}.Newest()
	if err != nil {
		l.name = ""
	}
	l.indexModTime = info.ModTime()
	return l.name
}
