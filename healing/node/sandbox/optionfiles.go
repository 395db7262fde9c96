package sandbox

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"resilver/watchdog/sys/safefile"
)

// printDefaultsHeader precedes the options in the output of --print-defaults, in both MySQL and MariaDB.
const printDefaultsHeader = "would have been started with the following arguments:"

// ReadOptionFiles asks the mysqld binary which options its option files contain. No server is started: mysqld exits after
// --print-defaults, or after --help if it does not understand the former.
func ReadOptionFiles(ctx context.Context, commandLine CommandLine) ([]string, error) {
	if slices.Contains(commandLine.Args, "--no-defaults") {
		return nil, nil
	}
	defaultsArgs := slices.DeleteFunc(slices.Clone(commandLine.Args), func(arg string) bool {
		return !strings.HasPrefix(arg, "--defaults-")
	})

	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	var output strings.Builder
	cmd := commandLine.command(ctx, defaultsArgs, []string{"--print-defaults", "--help"})
	cmd.Stdout = &output
	if err := errors.Join(commandLine.runConfined(cmd)); err != nil {
		return nil, fmt.Errorf("ask %s for its option files: %w", commandLine.binary(), err)
	}
	_, printed, found := strings.Cut(output.String(), printDefaultsHeader)
	if !found {
		return nil, fmt.Errorf("ask %s for its option files: its output lists no options", commandLine.binary())
	}

	options := strings.Split(" "+strings.TrimSpace(printed), " --")[1:] // values may contain spaces
	for i, option := range options {
		options[i] = "--" + strings.TrimSpace(option)
	}
	return options, nil
}

// SetsReadOnly reports whether a server with these options starts with read_only or super_read_only ON. MariaDB 12's
// read_only=NO_LOCK counts as writable.
func SetsReadOnly(options []string) bool {
	values := ParseOptions(options)
	return values["read_only"] == "ON" || values["super_read_only"] == "ON"
}

// CumulativeOptions are the options whose values add up if they are repeated. For all others, the last value wins.
var CumulativeOptions = []string{"plugin_load_add", "ignore_db_dirs"}

// optionSynonyms maps alternative option names to the name that [ParseOptions] uses.
var optionSynonyms = map[string]string{"log_replica_updates": "log_slave_updates"}

// ParseOptions returns the value that a server would use for each option, by its canonical name. Boolean values become ON
// or OFF. The last value wins, except for [CumulativeOptions], whose values are each preceded by a semicolon. As on a
// command line, a value may be a separate argument.
func ParseOptions(options []string) map[string]string {
	values := map[string]string{}
	for i, arg := range options {
		isValueOfPrevious := !strings.HasPrefix(arg, "-") && i > 0 && strings.HasPrefix(options[i-1], "--")
		if isValueOfPrevious {
			continue
		}

		name, value, hasInlineValue := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		if !hasInlineValue {
			value = "ON"
			if strings.HasPrefix(arg, "--") && i+1 < len(options) && !strings.HasPrefix(options[i+1], "-") {
				value = options[i+1]
			}
		}

		name, value = canonicalOption(name, value)
		if slices.Contains(CumulativeOptions, name) {
			value = values[name] + ";" + value
		}
		values[name] = value
	}
	return values
}

// canonicalOption reduces the spellings of an option to one. For example, loose-skip-read-only becomes read_only with
// the value OFF.
func canonicalOption(name, value string) (canonicalName, canonicalValue string) {
	name = strings.TrimPrefix(strings.ReplaceAll(strings.ToLower(name), "-", "_"), "loose_")
	for _, prefix := range []string{"skip_", "disable_"} {
		if rest, negated := strings.CutPrefix(name, prefix); negated {
			name = rest
			value = "OFF"
		}
	}

	if synonym, ok := optionSynonyms[name]; ok {
		name = synonym
	}
	return name, ParseValue(value)
}

// ParseValue returns ON or OFF for the ways to write true and false, and any other value unchanged.
func ParseValue(value string) string {
	switch strings.ToUpper(value) {
	case "1", "TRUE", "ON":
		return "ON"
	case "0", "FALSE", "OFF":
		return "OFF"
	}
	return value
}

// RootOptionFiles returns the top-level option files that a server with these arguments reads, and its
// --defaults-group-suffix.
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

// serverGroupHeader matches the header of an option group that mysqld reads, without a group suffix.
var serverGroupHeader = regexp.MustCompile(`^\[(server|mysqld|mariadbd?)(-[0-9.]+)?\]$`)

// maxIncludeDepth limits how deeply !include directives are followed.
const maxIncludeDepth = 8

// MatchingLines returns the location, as FILE:LINE, of each option file line that a server with these arguments reads
// and for which matches returns true. matches gets one option at a time. Unreadable files are skipped.
func MatchingLines(args []string, matches func(options []string) bool) (locations []string) {
	files, groupSuffix := RootOptionFiles(args)
	for _, file := range files {
		locations = append(locations, matchingLinesInFile(file, groupSuffix, matches, 0)...)
	}
	return locations
}

// matchingLinesInFile searches an option file, and the files that it includes, for options that the function matches
// accepts. It returns their locations as FILE:LINE. It searches only the groups that mysqld reads, such as [mysqld],
// with or without groupSuffix. depth counts the includes that led to this file.
func matchingLinesInFile(file, groupSuffix string, matches func([]string) bool, depth int) (locations []string) {
	text, err := safefile.ReadConfigFile(file)
	if err != nil || depth > maxIncludeDepth {
		return nil
	}

	inServerGroup := false
	for i, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSpace(line)
		words := strings.Fields(line)

		switch {
		case strings.HasPrefix(line, "["):
			unsuffixed, hasSuffix := strings.CutSuffix(line, groupSuffix+"]")
			inServerGroup = serverGroupHeader.MatchString(line) || hasSuffix && serverGroupHeader.MatchString(unsuffixed+"]")
		case len(words) == 2 && strings.HasPrefix(line, "!include"):
			for _, included := range includedFiles(file, words[0], words[1]) {
				locations = append(locations, matchingLinesInFile(included, groupSuffix, matches, depth+1)...)
			}
		case inServerGroup && matches([]string{lineToOption(line)}):
			locations = append(locations, fmt.Sprintf("%s:%d", file, i+1))
		}
	}
	return locations
}

// includedFiles returns the files that an !include or !includedir directive in optionFile refers to.
func includedFiles(optionFile, directive, path string) []string {
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(optionFile), path)
	}
	if directive != "!includedir" {
		return []string{path}
	}
	files, _ := filepath.Glob(filepath.Join(path, "*.cnf")) // sorted, as servers read them
	return files
}

// lineToOption converts a line of an option file to the equivalent command-line option.
func lineToOption(line string) string {
	line, _, _ = strings.Cut(line, "#")
	name, value, hasValue := strings.Cut(line, "=")

	option := "--" + strings.TrimSpace(name)
	if !hasValue {
		return option
	}
	return option + "=" + strings.Trim(strings.TrimSpace(value), `'"`)
}
