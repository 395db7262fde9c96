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

// backupCommand holds the parts of a backup's command line that differ between the tools.
type backupCommand struct {
	streamFormat   string   // the value of --stream
	fixedArgs      []string // passed to every backup
	needsTargetDir bool     // the tool needs a directory for temporary files, even when it streams
}

var backupCommands = map[tool.Name]backupCommand{
	// At the end of a backup, all commits are blocked for about this interval, which defaults to 1000 ms. With 50, they
	// were blocked for 60 ms (MariaDB 10.11).
	tool.Mariabackup: {streamFormat: "mbstream", fixedArgs: []string{"--log-copy-interval=50"}},
	// The version check reports to Percona over the internet. Builds without it do not know the option.
	tool.Xtrabackup: {streamFormat: "xbstream", fixedArgs: []string{"--loose-no-version-check"}, needsTargetDir: true},
}

// backupArgv returns the backup tool's command line. The configured settings.Args come last, so they override earlier
// options. parallel is the thread count that the recipient has asked for, and can only lower the configured count. The
// recipient influences nothing else.
func backupArgv(name tool.Name, program string, settings Settings, server ServerInfo, parallel int) []string {
	command := backupCommands[name]
	argv := append([]string{program}, optionFileArgs(server.Args)...)
	argv = append(argv, "--backup", "--stream="+command.streamFormat, "--host=localhost", "--socket="+server.Socket)
	argv = append(argv, tool.OpenFilesOption())
	// The tools prefer the option files' datadir to the server's, although mysqld's command line may override it.
	argv = append(argv, "--datadir="+server.Datadir)
	argv = append(argv, command.fixedArgs...)

	// With unix_socket, the account must have the system user's name. MariaDB 10.11 accepts another name in the grant,
	// but refuses the login.
	if account := userName(server.UID); account != "" {
		argv = append(argv, "--user="+account)
	}

	if parallel == 0 || parallel > settings.Parallel {
		parallel = settings.Parallel
	}
	if parallel > 0 {
		argv = append(argv, "--parallel="+strconv.Itoa(parallel))
	}

	if server.IsReplica {
		argv = append(argv, "--slave-info")
	}
	return append(argv, settings.Args...)
}

// optionFileArgs picks from mysqld's arguments those that select option files, so that a backup tool reads the same
// files. It returns at most one of --no-defaults, --defaults-file and --defaults-extra-file, in that order of
// preference, as mysqld does. The tools accept only one, and only as their first argument. Any --defaults-group-suffix
// follows it.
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

// forbiddenOptions would make the stream an incomplete backup or no stream at all, would load the server needlessly, or
// would expose a secret to every local user.
var forbiddenOptions = []string{
	"apply-log-only", "backup", "compress", "copy-back", "databases", "databases-exclude", "databases-file", "datadir", "decompress",
	"decrypt", "defaults-extra-file", "defaults-file", "defaults-group", "defaults-group-suffix", "encrypt", "encrypt-key",
	"encrypt-key-file", "export", "extra-lsndir", "fifo-dir", "fifo-streams", "force-non-empty-directories", "generate-transition-key",
	"help", "history", "host", "incremental", "incremental-basedir",
	"incremental-dir", "incremental-lsn", "incremental-history-name", "incremental-history-uuid", "log-copy-interval", "login-path", "move-back",
	"mysqld-args", "no-defaults", "no-lock", "password", "prepare", "print-defaults", "print-param", "remove-original", "stats", "stream",
	"tables", "tables-exclude", "tables-file", "target-dir", "transition-key", "version",
}

// allowedInOptionFiles lists the forbidden options that an option file may set. The command line overrides all but the
// password, which belongs in a file.
var allowedInOptionFiles = []string{"backup", "datadir", "host", "log-copy-interval", "password", "stream", "target-dir"}

// longOption matches --name and --name=value. A value in a separate argument is not allowed.
var longOption = regexp.MustCompile(`^--[A-Za-z0-9][A-Za-z0-9_-]*(=.*)?$`)

// CheckArgs returns an error if args may not be added to a tool's command line. The error omits values, which may be
// secrets.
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

// matchForbiddenOption returns the forbidden option that arg sets or abbreviates, or "". The tools accept any
// unambiguous prefix of an option's name.
func matchForbiddenOption(arg string) string {
	name := baseOptionName(arg)
	for _, forbidden := range forbiddenOptions {
		if strings.HasPrefix(forbidden, name) {
			return forbidden
		}
	}
	return ""
}

// optionName returns the name in --name=value, with dashes in place of underscores.
func optionName(arg string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(arg, "--"), "=")
	return strings.ReplaceAll(name, "_", "-")
}

// baseOptionName is like optionName, but strips prefixes such as loose- and skip-.
func baseOptionName(arg string) string {
	name := optionName(arg)
	for _, prefix := range []string{"loose-", "skip-", "enable-", "disable-"} {
		name = strings.TrimPrefix(name, prefix)
	}
	return name
}

// stopsApplier reports whether these options let the tool stop the SQL thread. A tool that is killed leaves it stopped.
func stopsApplier(argv []string) bool {
	return slices.ContainsFunc(argv, func(arg string) bool { return baseOptionName(arg) == "safe-slave-backup" })
}

// toolGroups lists the option file groups that the tools read besides the server's. Each was verified with
// mariadb-backup 10.11.
var toolGroups = []string{"client", "client-server", "client-mariadb", "xtrabackup", "mariabackup", "mariadb-backup"}

const fileArgsTimeout = 10 * time.Second

// readOptionFileArgs returns the options that the server's option files pass to a backup tool. It fails if one is
// forbidden: a section meant for nightly backups may omit databases or compress, and the clone would then finish but be
// unusable. It uses my_print_defaults, which servers ship for their own scripts.
func readOptionFileArgs(ctx context.Context, tools *tool.Finder, server ServerInfo) ([]string, error) {
	program, err := tools.FindBinary("my_print_defaults")
	if err != nil {
		return nil, fmt.Errorf("cannot determine the backup tool's settings in the option files: %w", err)
	}

	argv := slices.Concat([]string{program}, optionFileArgs(server.Args), toolGroups)
	output, err := tool.Command{Argv: argv, UID: server.UID, GID: server.GID}.Output(ctx, fileArgsTimeout)
	if err != nil {
		return nil, fmt.Errorf("read the backup tool's settings from the option files: %w", err)
	}

	args := strings.Split(strings.TrimSuffix(output, "\n"), "\n")
	for _, arg := range args {
		forbidden := matchForbiddenOption(arg)
		if strings.HasPrefix(arg, "--") && forbidden != "" && !slices.Contains(allowedInOptionFiles, forbidden) {
			return nil, fmt.Errorf("an option file sets --%s for backup tools (groups %s), which would make the clone incomplete: move it to the command line of your own backups",
				optionName(arg), strings.Join(toolGroups, ", "))
		}
	}
	return args, nil
}
