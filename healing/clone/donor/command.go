package donor

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/healing/clone/tool"
)

// backupCommand is what a tool's backup needs on its command line.
type backupCommand struct {
	streamFormat   string   // what it calls the stream's format
	fixedArgs      []string // options of every backup
	needsTargetDir bool     // it wants a directory for temporary files, also where it streams
}

var backupCommands = map[tool.Name]backupCommand{
	// The default interval of 1000 ms is how long every commit stands still at
	// the end: with 50 it was 60 ms (10.11; R24).
	tool.Mariabackup: {streamFormat: "mbstream", fixedArgs: []string{"--log-copy-interval=50"}},
	// The version check reports to Percona over the internet. Builds without it do not know the option.
	tool.Xtrabackup: {streamFormat: "xbstream", fixedArgs: []string{"--loose-no-version-check"}, needsTargetDir: true},
}

// backupArgv is the tool's command line; later options win over earlier ones. Of a
// request only the number of threads goes in, where it is less than the donor's.
func backupArgv(name tool.Name, program string, s Settings, live ServerInfo, threads int) []string {
	c := backupCommands[name]
	argv := append([]string{program}, optionFileArgs(live.Args)...)
	argv = append(argv, "--backup", "--stream="+c.streamFormat, "--host=localhost", "--socket="+live.Socket, tool.OpenFilesOption())
	// The tools prefer the option files' datadir to the server's, although mysqld's command line may override it.
	argv = append(argv, "--datadir="+live.Datadir)
	argv = append(argv, c.fixedArgs...)
	// By unix_socket the account must be named like the system user (MariaDB
	// 10.11: another name is accepted by the grant, and refused at the login).
	if name := userName(live.UID); name != "" {
		argv = append(argv, "--user="+name)
	}
	if threads == 0 || threads > s.Parallel {
		threads = s.Parallel
	}
	if threads > 0 {
		argv = append(argv, "--parallel="+strconv.Itoa(threads))
	}
	if live.Replica {
		argv = append(argv, "--slave-info")
	}
	return append(argv, s.Args...)
}

// optionFileArgs returns the arguments of mysqld that select option files. The tools accept only one that names a file,
// and only as their first argument. mysqld, too, uses only the first of these three that it has.
func optionFileArgs(args []string) []string {
	find := func(prefixes ...string) []string {
		for _, prefix := range prefixes {
			if i := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, prefix) }); i >= 0 {
				return args[i : i+1]
			}
		}
		return nil
	}
	return slices.Concat(find("--no-defaults", "--defaults-file=", "--defaults-extra-file="), find("--defaults-group-suffix="))
}

// forbiddenOptions are options that would make a stream that is no whole backup of
// this server, or no stream, or one that costs the server more than it must, or
// say a secret where every user can read it. The tools take any beginning of an
// option's name that is only one option's.
var forbiddenOptions = []string{
	"apply-log-only", "backup", "compress", "copy-back", "databases", "databases-exclude", "databases-file", "datadir", "decompress",
	"decrypt", "defaults-extra-file", "defaults-file", "defaults-group", "defaults-group-suffix", "encrypt", "encrypt-key",
	"encrypt-key-file", "export", "extra-lsndir", "fifo-dir", "fifo-streams", "force-non-empty-directories", "generate-transition-key",
	"help", "history", "host", "incremental", "incremental-basedir",
	"incremental-dir", "incremental-lsn", "incremental-history-name", "incremental-history-uuid", "log-copy-interval", "login-path", "move-back",
	"mysqld-args", "no-defaults", "no-lock", "password", "prepare", "print-defaults", "print-param", "remove-original", "stats", "stream",
	"tables", "tables-exclude", "tables-file", "target-dir", "transition-key", "version",
}

// allowedInOptionFiles are those of them that may stand in an option file: the command
// line, which is read later, says otherwise, or, as of a password, a file is
// the place for it.
var allowedInOptionFiles = []string{"backup", "datadir", "host", "log-copy-interval", "password", "stream", "target-dir"}

// longOption is one word: no value may hide behind a blank.
var longOption = regexp.MustCompile(`^--[A-Za-z0-9][A-Za-z0-9_-]*(=.*)?$`)

// CheckArgs says whether options may be added to a tool's command line. The
// error does not show what may be a secret.
func CheckArgs(args []string) error {
	for _, arg := range args {
		if !longOption.MatchString(arg) {
			return errors.New("arguments must be long options (--name=value)")
		}
		if matchForbiddenOption(arg) != "" {
			return fmt.Errorf("--%s is not allowed: it changes the backup's content or cost, or exposes a secret", optionName(arg))
		}
	}
	return nil
}

// matchForbiddenOption is the forbidden option that an argument may mean; empty: none.
func matchForbiddenOption(arg string) string {
	name := baseOptionName(arg)
	if i := slices.IndexFunc(forbiddenOptions, func(r string) bool { return strings.HasPrefix(r, name) }); i >= 0 {
		return forbiddenOptions[i]
	}
	return ""
}

// optionName is the name of the option in an argument, as it is written there.
func optionName(arg string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(arg, "--"), "=")
	return strings.ReplaceAll(name, "_", "-")
}

// baseOptionName is the name without what turns an option on or off.
func baseOptionName(arg string) string {
	name := optionName(arg)
	for _, prefix := range []string{"loose-", "skip-", "enable-", "disable-"} {
		name = strings.TrimPrefix(name, prefix)
	}
	return name
}

// stopsApplier says that the tool may stop the server's applier while it runs,
// and leave it stopped when it is killed (R23, P1).
func stopsApplier(argv []string) bool {
	return slices.ContainsFunc(argv, func(arg string) bool { return baseOptionName(arg) == "safe-slave-backup" })
}

// toolGroups are the groups of option files that tools take options of their
// own from, beside the server's (tried with mariadb-backup 10.11 for each).
var toolGroups = []string{"client", "client-server", "client-mariadb", "xtrabackup", "mariabackup", "mariadb-backup"}

const fileArgsTimeout = 10 * time.Second

// readOptionFileArgs are the options that the server's option files give to a tool. A
// section for nightly backups may leave out databases, or compress: a copy made
// with it would come to its end and be none, so it is an error. Servers bring
// the program that reads the files, for scripts of their own.
func readOptionFileArgs(ctx context.Context, tools *tool.Finder, live ServerInfo) ([]string, error) {
	program, err := tools.FindBinary("my_print_defaults")
	if err != nil {
		return nil, fmt.Errorf("cannot determine the backup tool's settings in the option files: %w", err)
	}
	argv := slices.Concat([]string{program}, optionFileArgs(live.Args), toolGroups)
	said, err := tool.Command{Argv: argv, UID: live.UID, GID: live.GID}.Output(ctx, fileArgsTimeout)
	if err != nil {
		return nil, fmt.Errorf("read the backup tool's settings from the option files: %w", err)
	}
	args := strings.Split(strings.TrimSuffix(said, "\n"), "\n")
	for _, arg := range args {
		if name := matchForbiddenOption(arg); strings.HasPrefix(arg, "--") && name != "" && !slices.Contains(allowedInOptionFiles, name) {
			return nil, fmt.Errorf("an option file sets --%s for backup tools (groups %s), which would make the clone incomplete: move it to the command line of your own backups", optionName(arg), strings.Join(toolGroups, ", "))
		}
	}
	return args, nil
}
