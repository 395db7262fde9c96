package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"time"
)

const validateTimeout = 45 * time.Second

// noDatadir replaces the live datadir, whose tables and Aria control file MariaDB would open even for --help.
const noDatadir = "/nonexistent/resilver-validate"

// OptionError is an option that mysqld rejects. It never contains the option's value, which may be a password.
type OptionError struct {
	Name    string // with underscores
	Unknown bool   // false: the value is invalid
}

func (e *OptionError) Error() string {
	if e.Unknown {
		return "mysqld does not know the option " + e.Name
	}
	return "mysqld rejects the value of the option " + e.Name
}

// Neither engine reports the offending option other than in its log.
var (
	invalidValue  = regexp.MustCompile(`(?m)Error while setting value .* to '([\w.-]+)'\.?$`)
	unknownOption = regexp.MustCompile(`unknown (?:variable|option) '-*([\w.-]+)`)
	fileError     = regexp.MustCompile(`(?im)(?:\[ERROR\]|^error:) (?:\[MY-\d+\] \[\w+\] )?(.*)`)
)

// ValidateOptions has the mysqld binary parse its option files and command line, without starting a server.
// pluginOptions must load the plugins that the table mysql.plugin lists. mysqld would otherwise reject the variables of
// those plugins as unknown.
//
// This finds syntax errors, unknown options and malformed values. It does not find what fails only in a real start,
// such as a missing directory, a port that is in use or a lack of memory.
func ValidateOptions(ctx context.Context, commandLine CommandLine, flavor string, pluginOptions []string) error {
	if err := commandLine.validate(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, validateTimeout)
	defer cancel()

	// Another sink would write the errors as JSON, or only to the system log.
	mode := []string{"--validate-config", "--log-error-services=log_filter_internal; log_sink_internal"}
	if flavor == "mariadb" {
		mode = []string{"--help", "--verbose"}
	}
	cmd := commandLine.command(ctx, withoutDroppedOptions(commandLine.Args), pluginOptions, mode,
		[]string{"--skip-log-error", "--datadir=" + noDatadir})
	log := &tailBuffer{}
	cmd.Stderr = log

	exitErr, err := commandLine.runConfined(cmd)
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return fmt.Errorf("run mysqld to validate its options: %w", err)
	}
	return validationError(log.String(), exitErr)
}

// validationError derives the result of [ValidateOptions] from mysqld's log and exit status. The error contains no
// option values.
func validationError(log string, exitErr error) error {
	nameIn := func(match []string) string { return strings.ReplaceAll(match[1], "-", "_") }

	// MariaDB exits with status 0 after an invalid value for a plugin, even if that is InnoDB.
	if match := invalidValue.FindStringSubmatch(log); match != nil {
		return &OptionError{Name: nameIn(match)}
	}
	if _, exited := errors.AsType[*exec.ExitError](exitErr); !exited {
		return exitErr
	}
	for _, match := range unknownOption.FindAllStringSubmatch(log, -1) {
		if name := nameIn(match); !strings.HasPrefix(name, "loose_") { // which is only a warning
			return &OptionError{Name: name, Unknown: true}
		}
	}

	// A plugin that both an option file and mysql.plugin load is reported, but does no harm.
	for _, match := range fileError.FindAllStringSubmatch(log, -1) {
		line := match[1]
		if strings.Contains(line, "' already ") || strings.Contains(line, "Couldn't load plugin") {
			continue
		}
		return fmt.Errorf("mysqld rejects its options: %s", quotedText.ReplaceAllString(line, " '...'"))
	}
	return fmt.Errorf("mysqld rejects its options: %w", exitErr)
}

// quotedText matches from the first opening quote of a line to its end, and so includes any option value.
var quotedText = regexp.MustCompile(`[ =:(]['"].*`)
