package install

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"resilver/healing/node/sandbox"
	"resilver/watchdog/sys/safefile"
)

// optionFileLocation is where the options of our own go.
type optionFileLocation struct {
	mainFile     string // a file that the server reads; empty: none is there
	ownFile      string // our own file
	overrideFile string // our file for options that must override those of the server's package
	needsInclude bool   // main must be told to include it
	section      string // of this server, where several have sections of their own
}

// locateOptionFiles finds a directory of option files that the server reads. The one that
// belongs to no engine comes first, as packages have it; where there is none, as in
// the packages of MySQL for Red Hat, one more line in the main file includes ours.
func locateOptionFiles(args []string) optionFileLocation {
	files, suffix := sandbox.RootOptionFiles(args)
	at := optionFileLocation{section: "[mysqld" + suffix + "]"}
	var dirs []string
	for _, file := range files {
		if _, err := os.Stat(file); err != nil {
			continue
		}
		if at.mainFile == "" {
			at.mainFile = file
		}
		dirs = append(dirs, includedDirs(file, 0)...)
	}
	name := "resilver" + strings.ReplaceAll(suffix, "/", "_") + ".cnf"
	lastName := "zz-" + name // the files of a directory are read in alphabetical order
	if len(dirs) == 0 {
		at.ownFile, at.needsInclude = filepath.Join(filepath.Dir(at.mainFile), name), true
		at.overrideFile = filepath.Join(filepath.Dir(at.mainFile), lastName)
		return at
	}

	at.overrideFile = filepath.Join(dirs[len(dirs)-1], lastName)
	dir := dirs[0]
	if i := slices.IndexFunc(dirs, func(dir string) bool { return filepath.Base(dir) == "conf.d" }); i >= 0 {
		dir = dirs[i]
	}
	at.ownFile = filepath.Join(dir, name)
	return at
}

// maxIncludeDepth limits the nesting of !include directives.
const maxIncludeDepth = 8

// includedDirs are the directories that an option file includes and that exist.
func includedDirs(file string, depth int) (dirs []string) {
	text, err := safefile.ReadConfigFile(file)
	if err != nil || depth > maxIncludeDepth { // one that is missing, or that root may not read, includes nothing
		return nil
	}
	for line := range strings.Lines(string(text)) {
		word := strings.Fields(line)
		if len(word) != 2 {
			continue
		}
		path := word[1]
		if !filepath.IsAbs(path) {
			path = filepath.Join(filepath.Dir(file), path)
		}
		switch word[0] {
		case "!include":
			dirs = append(dirs, includedDirs(path, depth+1)...)
		case "!includedir":
			if info, err := os.Stat(path); err == nil && info.IsDir() {
				dirs = append(dirs, filepath.Clean(path))
			}
		}
	}
	return dirs
}

// withLines adds option lines to the text of resilver's option file. It skips lines that are already there.
func withLines(text, section string, lines []string) string {
	if text == "" {
		text = "# Server options that resilver requires, except those already set elsewhere.\n" + section + "\n"
	}
	for _, line := range lines {
		if !slices.Contains(strings.Split(text, "\n"), line) {
			text = strings.TrimRight(text, "\n") + "\n" + line + "\n"
		}
	}
	return text
}

// readOnlyLines are the lines of resilver's option file that make mysqld start read-only.
var readOnlyLines = []string{"read_only=ON", "super_read_only=ON"}

// withoutLines removes option lines from the text of resilver's option file.
func withoutLines(text string, lines []string) string {
	unwanted := func(line string) bool { return slices.Contains(lines, line) }
	return strings.Join(slices.DeleteFunc(strings.Split(text, "\n"), unwanted), "\n")
}
