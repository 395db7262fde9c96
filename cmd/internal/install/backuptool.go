package install

import (
	"context"
	"fmt"

	"resilver/healing/clone/tool"
)

// sidecarPath is the PATH of a sidecar that systemd has started.
var sidecarPath = []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"}

// checkBackupTool reports a problem if a MariaDB node lacks mariadb-backup, which the server's package does not
// include. The problem is an error if the installation needs a clone, and otherwise a note.
func (p *planner) checkBackupTool(context.Context) error {
	if !p.Server.isMariaDB() || p.hasTool(tool.Mariabackup) {
		return nil
	}

	const name = "mariadb-backup"
	fix := "install the package " + name
	switch {
	case p.exists("/usr/bin/apt-get"):
		fix = "run `sudo apt-get install " + name + "`"
	case p.exists("/usr/bin/dnf"):
		fix = "run `sudo dnf install " + name + "`"
	}
	return p.reportCloneObstacle(fmt.Errorf("%s is missing. Fix: %s", name, fix))
}

// hasTool reports whether the sidecar will find a backup tool.
func (p *planner) hasTool(wanted tool.Name) bool {
	var find tool.Finder
	for _, dir := range sidecarPath {
		find.Dirs = append(find.Dirs, p.Root+dir)
	}
	_, err := find.Find(wanted)
	return err == nil
}
