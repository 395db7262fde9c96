package sandbox

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file lets another binary try the options of a live server, one by one if necessary.

// optionFileName is the file of a [serveHome] with [ServeOptions.FileOptions].
const optionFileName = "my.cnf"

// EffectiveOptions returns the options that a binary reads from its option files and its command line, each as --NAME or
// --NAME=VALUE. It leaves out those that a temporary mysqld must not get, and those that lead to an installation.
func EffectiveOptions(ctx context.Context, commandLine CommandLine) ([]string, error) {
	options, err := ReadOptionFiles(ctx, commandLine)
	if err != nil {
		return nil, err
	}
	options = rejoinValues(options, commandLine.Args)

	args := withoutDroppedOptions(commandLine.Args)
	for i, arg := range args {
		if !strings.HasPrefix(arg, "--") || arg == "--no-defaults" || strings.HasPrefix(arg, "--defaults-") {
			continue
		}
		if !strings.Contains(arg, "=") && i+1 < len(args) && !strings.HasPrefix(args[i+1], "-") {
			arg += "=" + args[i+1]
		}
		options = append(options, arg)
	}
	return slices.DeleteFunc(withoutDroppedOptions(options), func(option string) bool {
		return option == "--help" || slices.Contains(installDirVariables, OptionName(option)) // MariaDB echoes the former
	}), nil
}

// HiddenOption is what [EffectiveOptions] has in place of a MySQL option that begins with password, such as password_history.
const HiddenOption = "--password=*****"

// rejoinValues repairs the options whose values contain " --". mysqld prints them without quotes, so only the lines in
// the option files of a server with these arguments tell the rest of such a value, perhaps a password, from another option.
func rejoinValues(options, args []string) (joined []string) {
	var lines []string
	MatchingLines(args, func(line []string) bool {
		lines = append(lines, line...)
		return false
	})

	for len(options) > 0 {
		parts := 1
		for _, line := range lines {
			if first, _, found := strings.Cut(line, " --"); found && strings.TrimSpace(first) == options[0] {
				parts = min(1+strings.Count(line, " --"), len(options))
			}
		}
		joined, options = append(joined, strings.Join(options[:parts], " ")), options[parts:]
	}
	return joined
}

// OptionName returns the name in --NAME or --NAME=VALUE, with underscores and without the prefix loose.
func OptionName(option string) string {
	name, _ := optionName(option)
	return strings.ReplaceAll(name, "-", "_")
}

// firstOptions returns the options that begin the command line: its only option file, if any, and its installation.
func (h *serveHome) firstOptions() ([]string, error) {
	options := (&Options{Paths: h.Paths}).minimalOptions()
	if h.FileOptions == nil {
		return options, nil
	}

	text := "[mysqld]\n"
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)
	for _, option := range h.FileOptions {
		name, value, hasValue := strings.Cut(strings.TrimPrefix(option, "--"), "=")
		if text += name; hasValue {
			text += `="` + escape.Replace(value) + `"`
		}
		text += "\n"
	}
	path, err := h.write(optionFileName, []byte(text))
	options[0] = "--defaults-file=" + path
	return options, err
}

// withFileOptions calls run with a command line that has only opts.FileOptions and the installation's directories.
func withFileOptions(opts ServeOptions, run func(CommandLine) error) error {
	home, err := newServeHome(opts)
	if err != nil {
		return err
	}
	if opts.CommandLine.Args, err = home.firstOptions(); err == nil {
		err = run(opts.CommandLine)
	}
	return errors.Join(err, home.remove())
}

// ValidateFileOptions is [ValidateOptions] for opts.FileOptions.
func ValidateFileOptions(ctx context.Context, opts ServeOptions, pluginOptions []string) error {
	return withFileOptions(opts, func(commandLine CommandLine) error {
		return ValidateOptions(ctx, commandLine, opts.Flavor, pluginOptions)
	})
}

// valueTable matches the table at the end of mysqld --help --verbose.
var valueTable = regexp.MustCompile(`(?s)\n-{10,} -{10,}\n(.*?)\n\n`)

// OptionValues returns every option that the binary has, with its value after opts.FileOptions. The names have underscores.
func OptionValues(ctx context.Context, opts ServeOptions, pluginOptions []string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, validateTimeout)
	defer cancel()
	var output strings.Builder
	err := withFileOptions(opts, func(commandLine CommandLine) error {
		cmd := commandLine.command(ctx, commandLine.Args, pluginOptions, []string{"--help", "--verbose", "--skip-log-error", "--datadir=" + noDatadir})
		cmd.Stdout = &output
		_, err := commandLine.runConfined(cmd)
		return err
	})
	table := valueTable.FindStringSubmatch(output.String())
	if err != nil || table == nil {
		return nil, errors.Join(fmt.Errorf("%s does not list its options", opts.CommandLine.binary()), err)
	}

	values := map[string]string{}
	for line := range strings.Lines(table[1]) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		values[strings.ReplaceAll(name, "-", "_")] = ParseValue(strings.TrimSpace(value))
	}
	return values, nil
}
