package container

import (
	"path/filepath"
	"slices"
)

// infoOptions are the options with which mysqld only prints information and exits.
var infoOptions = []string{"--help", "-?", "--version", "-V", "--print-defaults", "--verbose"}

// Passthrough says that a container's command wants no server of a cluster, such as a shell, and what
// to run then.
func Passthrough(command []string) (argv []string, is bool) {
	word, args := splitCommand(command)
	name := filepath.Base(word)
	if name != "mysqld" && name != "mariadbd" || slices.ContainsFunc(args, func(arg string) bool { return slices.Contains(infoOptions, arg) }) {
		return append([]string{word}, args...), true
	}
	return nil, false
}
