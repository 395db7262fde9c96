package sandbox

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"resilver/watchdog/sys/safefile"
)

// RootOptionFiles are the option files that a server with these options begins with, and the
// suffix of its own groups in them.
func RootOptionFiles(args []string) (files []string, suffix string) {
	files = []string{"/etc/my.cnf", "/etc/mysql/my.cnf", "/usr/etc/my.cnf"}
	for _, arg := range args {
		name, value, _ := strings.Cut(arg, "=")
		switch name {
		case "--defaults-file":
			files = []string{value}
		case "--defaults-extra-file":
			files = append(slices.Clone(files), value)
		case "--defaults-group-suffix":
			suffix = value
		}
	}
	return files, suffix
}

// serverGroupHeader is that of a server in an option file, without its suffix.
var serverGroupHeader = regexp.MustCompile(`^\[(server|mysqld|mariadbd?)(-[0-9.]+)?\]$`)

// maxIncludeDepth is how many option files may include each other.
const maxIncludeDepth = 8

// MatchingLines returns the lines, as FILE:LINE, that a server with this command line reads from its option files and
// that match on their own. Unreadable files are skipped.
func MatchingLines(args []string, matches func(options []string) bool) (out []string) {
	files, suffix := RootOptionFiles(args)
	for _, file := range files {
		out = append(out, matchingLinesInFile(file, suffix, matches, 0)...)
	}
	return out
}

func matchingLinesInFile(file, suffix string, matches func([]string) bool, depth int) (out []string) {
	text, err := safefile.ReadConfigFile(file)
	if err != nil || depth > maxIncludeDepth {
		return nil
	}
	ours := false
	for i, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSpace(line)
		switch word := strings.Fields(line); {
		case strings.HasPrefix(line, "["):
			own, suffixed := strings.CutSuffix(line, suffix+"]")
			ours = serverGroupHeader.MatchString(line) || suffixed && serverGroupHeader.MatchString(own+"]")
		case len(word) == 2 && strings.HasPrefix(line, "!include"):
			for _, other := range includedFiles(file, word[0], word[1]) {
				out = append(out, matchingLinesInFile(other, suffix, matches, depth+1)...)
			}
		case ours && matches([]string{lineToOption(line)}):
			out = append(out, fmt.Sprintf("%s:%d", file, i+1))
		}
	}
	return out
}

// includedFiles are the files that a line of an option file includes.
func includedFiles(file, how, path string) []string {
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(file), path)
	}
	if how != "!includedir" {
		return []string{path}
	}
	files, _ := filepath.Glob(filepath.Join(path, "*.cnf")) // sorted, as servers read them
	return files
}

// lineToOption is a line of an option file as on a command line.
func lineToOption(line string) string {
	line, _, _ = strings.Cut(line, "#")
	name, value, given := strings.Cut(line, "=")
	if name = "--" + strings.TrimSpace(name); !given {
		return name
	}
	return name + "=" + strings.Trim(strings.TrimSpace(value), `'"`)
}
