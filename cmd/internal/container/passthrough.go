package container

import (
	"path/filepath"
	"slices"
)

// infoOptions are the options with which mysqld only prints information and exits.
var infoOptions = []string{"--help", "-?", "--version", "-V", "--print-defaults", "--verbose"}

// Passthrough reports whether a container's command is something other than a cluster node, such as a shell or
// `mysqld --version`. If so, it returns the command line to run instead.
func Passthrough(command []string) (argv []string, isPassthrough bool) {
	program, args := splitCommand(command)
	name := filepath.Base(program)
	isServer := name == "mysqld" || name == "mariadbd"
	onlyPrintsInfo := slices.ContainsFunc(args, func(arg string) bool { return slices.Contains(infoOptions, arg) })

	if isServer && !onlyPrintsInfo {
		return nil, false
	}
	return append([]string{program}, args...), true
}
