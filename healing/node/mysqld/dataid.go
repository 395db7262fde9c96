package mysqld

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"resilver/healing/node/service"
)

// DataID tells a server's data from those that are put in their place: by inode and birth of the
// system tablespace. Empty: not known.
func (l *LastSeen) DataID() string {
	home := service.DataHomeDir(l.Datadir, l.Paths)
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, filepath.Join(home, "ibdata1"), 0, unix.STATX_INO|unix.STATX_BTIME, &st); err != nil {
		return ""
	}
	return fmt.Sprintf("%d:%d", st.Ino, st.Btime.Sec)
}
