package sandbox

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// printDefaultsHeader is what both engines print before the arguments.
const printDefaultsHeader = "would have been started with the following arguments:"

// OptionFiles are the options that option files give to the server, as the
// program itself says them. It touches nothing: --print-defaults ends it, and
// where it were not understood --help would.
func OptionFiles(ctx context.Context, p CommandLine) ([]string, error) {
	if slices.Contains(p.Args, "--no-defaults") {
		return nil, nil
	}
	first := slices.DeleteFunc(slices.Clone(p.Args), func(arg string) bool { return !strings.HasPrefix(arg, "--defaults-") })
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	out, err := p.command(ctx, first, []string{"--print-defaults", "--help"}).Output()
	if err != nil {
		return nil, fmt.Errorf("ask %s for its option files: %w", p.Prefix[len(p.Prefix)-1], err)
	}
	_, options, found := strings.Cut(string(out), printDefaultsHeader)
	if !found {
		return nil, fmt.Errorf("ask %s for its option files: its output lists no options", p.Prefix[len(p.Prefix)-1])
	}
	list := strings.Split(" "+strings.TrimSpace(options), " --")[1:] // values may have blanks in them
	for i, option := range list {
		list[i] = "--" + strings.TrimSpace(option)
	}
	return list, nil
}

// ReadOnly says whether a server with these options comes up closed to
// ordinary writers.
// MariaDB 12's read_only=NO_LOCK counts as open.
func ReadOnly(options []string) bool {
	has := ParseOptions(options)
	return has["read_only"] == "ON" || has["super_read_only"] == "ON"
}

// CumulativeOptions are options of which every one counts, not only the last.
var CumulativeOptions = []string{"plugin_load_add", "ignore_db_dirs"}

// optionSynonyms are other names of options.
var optionSynonyms = map[string]string{"log_replica_updates": "log_slave_updates"}

// ParseOptions reads options as a server has them, by one name each, with ON and OFF for what
// is true or not; the last one counts, and of those that add up, all. On a command line a
// value may be a word of its own.
func ParseOptions(options []string) map[string]string {
	out := map[string]string{}
	for i, text := range options {
		name, value, valued := strings.Cut(strings.TrimLeft(text, "-"), "=")
		if !strings.HasPrefix(text, "-") && i > 0 && strings.HasPrefix(options[i-1], "--") {
			continue // what the one before is set to
		}
		if !valued && strings.HasPrefix(text, "--") && i+1 < len(options) && !strings.HasPrefix(options[i+1], "-") {
			value, valued = options[i+1], true
		}
		name = strings.TrimPrefix(strings.ReplaceAll(strings.ToLower(name), "-", "_"), "loose_")
		if !valued {
			value = "ON"
		}
		for _, prefix := range []string{"skip_", "disable_"} {
			if rest, off := strings.CutPrefix(name, prefix); off {
				name, value = rest, "OFF"
			}
		}
		value = ParseValue(value)
		if same, is := optionSynonyms[name]; is {
			name = same
		}
		if slices.Contains(CumulativeOptions, name) {
			value = out[name] + ";" + value
		}
		out[name] = value
	}
	return out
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
