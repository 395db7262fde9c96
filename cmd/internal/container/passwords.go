package container

import (
	"context"
	"slices"
	"strings"

	"resilver/healing/clone/tool"
)

// isPasswordVariable reports whether an environment variable holds a database password, or the path of a password file.
// It recognizes the variables of the MySQL and MariaDB images, and of the mysql client. variable may be NAME or
// NAME=VALUE.
func isPasswordVariable(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	isImageVariable := strings.HasPrefix(name, "MYSQL_") || strings.HasPrefix(name, "MARIADB_")
	return name == "MYSQL_PWD" || isImageVariable && strings.Contains(name, "PASSWORD")
}

// withoutPasswords returns a copy of environ without the variables that hold database passwords. mysqld runs with that
// copy, because an account with the FILE privilege can read mysqld's environment. Processes started by `docker exec`
// still get the passwords, even if they run as mysqld's user.
func withoutPasswords(environ []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), isPasswordVariable)
}

// warnAboutReadableSecrets logs each mounted secret that mysqld's user can read. It only warns, because only the
// operator can change the mount, and a database that does not start would be the greater harm.
func (n *node) warnAboutReadableSecrets(ctx context.Context) {
	for _, variable := range n.opts.Environ {
		name, path, _ := strings.Cut(variable, "=")
		isPasswordFile := isPasswordVariable(name) && strings.HasSuffix(name, "_FILE")
		isSecretFile := name == secretVariable+"_FILE" || slices.Contains(secretFileVariables, name)
		if !isPasswordFile && !isSecretFile {
			continue
		}

		testReadable := tool.Command{Argv: []string{"test", "-r", path}, UID: n.server.UID, GID: n.server.GID}
		if _, err := testReadable.Output(ctx, statusTimeout); err == nil {
			n.opts.Logger.Warn("mysqld can read a secret, and so can accounts with the FILE privilege", "variable", name, "file", path,
				"cure", "run `chown root` and `chmod 400` on the file, on the host that it is mounted from")
		}
	}
}
