package container

import (
	"context"
	"slices"
	"strings"

	"resilver/healing/clone/tool"
)

// An account with the right FILE reads what mysqld may, and that is its own environment, too.

// isPassword says that a variable of the images, or of their clients, holds or names one.
func isPassword(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return name == "MYSQL_PWD" || (strings.HasPrefix(name, "MYSQL_") || strings.HasPrefix(name, "MARIADB_")) && strings.Contains(name, "PASSWORD")
}

// withoutPasswords is the environment of a server that others reach.
// What `docker exec` runs has them all the same, also as the server's user.
func withoutPasswords(environ []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), isPassword)
}

// warnOfSecrets names mounted secrets that the server can read. Only who has mounted them can
// change that, and a database that does not start would be the greater harm.
func (n *node) warnOfSecrets(ctx context.Context) {
	for _, one := range n.o.Environ {
		name, path, _ := strings.Cut(one, "=")
		isSecret := name == secretVariable+"_FILE" || slices.Contains(secretFiles, name) || isPassword(name) && strings.HasSuffix(name, "_FILE")
		if !isSecret {
			continue
		}
		if _, err := (tool.Command{Argv: []string{"test", "-r", path}, UID: n.server.UID, GID: n.server.GID}).Output(ctx, askLimit); err == nil {
			n.o.Logger.Warn("mysqld can read a secret, and so can accounts with the FILE privilege", "variable", name, "file", path,
				"cure", "run `chown root` and `chmod 400` on the file, on the host that it is mounted from")
		}
	}
}
