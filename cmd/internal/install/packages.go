package install

import (
	"context"
	"fmt"

	"resilver/healing/clone/tool"
)

// sidecarPath is where a sidecar that systemd has started looks for programs.
var sidecarPath = []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"}

// packages checks for mariadb-backup, which MariaDB's server package does not include.
func (p *planner) packages(context.Context) error {
	if !p.Server.mariadb() {
		return nil
	}
	find := tool.Finder{}
	for _, dir := range sidecarPath {
		find.Dirs = append(find.Dirs, p.Root+dir)
	}
	if _, err := find.Find(tool.Mariabackup); err == nil {
		return nil
	}
	const name = "mariadb-backup"
	cure := "install the package " + name
	switch {
	case p.exists("/usr/bin/apt-get"):
		cure = "run `sudo apt-get install " + name + "`"
	case p.exists("/usr/bin/dnf"):
		cure = "run `sudo dnf install " + name + "`"
	}
	newNode := p.bootstraps() && (!p.installed || p.Role != RoleUnchanged)
	if newNode || p.Provision && p.Server.bare {
		return fmt.Errorf("%s is missing, and provisioning requires it: %s, then retry", name, cure)
	}
	p.Notes = append(p.Notes, fmt.Sprintf("%s is missing, so this node cannot be rebuilt or act as a donor: %s", name, cure))
	return nil
}
