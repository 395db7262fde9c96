package container

import (
	"path/filepath"
	"slices"
)

// asking are options with which a server only says something, and ends.
var asking = []string{"--help", "-?", "--version", "-V", "--print-defaults", "--verbose"}

// Passthrough says that a container's command wants no server of a cluster, such as a shell, and what
// to run then.
func Passthrough(command []string) (argv []string, is bool) {
	word, args := programOf(command)
	name := filepath.Base(word)
	if name != "mysqld" && name != "mariadbd" || slices.ContainsFunc(args, func(arg string) bool { return slices.Contains(asking, arg) }) {
		return append([]string{word}, args...), true
	}
	return nil, false
}
