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

// withoutPasswords returns the environment for a mysqld that clients can reach. An account with the FILE privilege can
// read whatever mysqld can, including its environment. Processes started by `docker exec` still get the passwords, even
// if they run as mysqld's user.
func withoutPasswords(environ []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), isPassword)
}

// warnAboutReadableSecrets names mounted secrets that the server can read. Only who has mounted them can
// change that, and a database that does not start would be the greater harm.
func (n *node) warnAboutReadableSecrets(ctx context.Context) {
	for _, one := range n.opts.Environ {
		name, path, _ := strings.Cut(one, "=")
		isSecret := name == secretVariable+"_FILE" || slices.Contains(secretFileVariables, name) || isPassword(name) && strings.HasSuffix(name, "_FILE")
		if !isSecret {
			continue
		}
		if _, err := (tool.Command{Argv: []string{"test", "-r", path}, UID: n.server.UID, GID: n.server.GID}).Output(ctx, statusTimeout); err == nil {
			n.opts.Logger.Warn("mysqld can read a secret, and so can accounts with the FILE privilege", "variable", name, "file", path,
				"cure", "run `chown root` and `chmod 400` on the file, on the host that it is mounted from")
		}
	}
}
