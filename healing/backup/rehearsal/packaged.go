package rehearsal

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"resilver/healing/node/sandbox"
)

// withoutPackagedOptions leaves out the options that the installation of the new packages removes. A package replaces its
// own option files, and Debian's for MariaDB 11.8 no longer sets the collation that the one for 10.11 did.
func (r *Rehearsal) withoutPackagedOptions(options []string) []string {
	prefix := r.newer.Paths["basedir"]
	if prefix == "" {
		return options
	}
	return slices.DeleteFunc(slices.Clone(options), func(option string) bool {
		return removedByPackages(sandbox.OptionName(option), r.live.CommandLine.Args, filepath.Dir(prefix))
	})
}

// removedByPackages reports whether all option files that set an option are replaced by ones that do not. args are the
// live server's, and root is the directory into which the new packages were unpacked.
func removedByPackages(name string, args []string, root string) bool {
	setsIt := func(options []string) bool { return sandbox.OptionName(options[0]) == name }
	lines := sandbox.MatchingLines(args, setsIt)
	for _, line := range lines {
		replacement := filepath.Join(root, line[:strings.LastIndex(line, ":")])
		if _, err := os.Stat(replacement); err != nil || len(sandbox.MatchingLines([]string{"--defaults-file=" + replacement}, setsIt)) > 0 {
			return false
		}
	}
	return len(lines) > 0
}
