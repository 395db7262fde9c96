// Package version says which release a binary was built from. The release number is in the file VERSION.
package version

import (
	_ "embed"
	"runtime/debug"
	"strings"
)

//go:embed VERSION
var number string

// PreviousRelease is the commit of the last release of the previous series, such as 0.5 for 0.6.1. The tests upgrade its
// package, and run its sidecars together with this release's.
const PreviousRelease = "2d0ee6f2"

// fromMake is set by the Makefile, to the output of version.sh.
var fromMake string

// shortCommit is the length of a commit hash in a version, as in version.sh.
const shortCommit = 8

// String returns the version of this binary.
func String() string {
	if fromMake != "" {
		return fromMake
	}

	// A plain `go build` cannot tell the release from a later commit, so it names the commit.
	release := strings.TrimSpace(number)
	if commit := builtCommit(); len(commit) >= shortCommit {
		return release + "+g" + commit[:shortCommit]
	}
	return release
}

// builtCommit returns the commit that Go has recorded in the binary, or "" if it was not built in a git checkout.
func builtCommit() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	for _, setting := range info.Settings {
		if setting.Key == "vcs.revision" {
			return setting.Value
		}
	}
	return ""
}
