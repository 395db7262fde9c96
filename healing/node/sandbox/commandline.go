package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/proc"
)

// CommandLine describes how the live mysqld is run.
type CommandLine struct {
	// Prefix is the command up to and including the mysqld binary. It has more than one word if a loader runs mysqld.
	Prefix []string
	// Args are the server's options. Those that name option files come first, as mysqld requires.
	Args []string
	// UID and GID identify the datadir's owner, as whom mysqld runs.
	UID, GID uint32
}

func (c CommandLine) validate() error {
	switch {
	case len(c.Prefix) == 0:
		return errors.New("no mysqld binary given")
	case !filepath.IsAbs(c.Prefix[0]):
		return fmt.Errorf("binary %q is not an absolute path", c.Prefix[0])
	case os.Geteuid() != 0 && uint32(os.Geteuid()) != c.UID:
		return fmt.Errorf("only root or uid %d can run a temporary mysqld", c.UID)
	}
	return nil
}

// binary returns the path of the mysqld binary. That is the last word of c.Prefix; any words before it are a program
// that runs mysqld.
func (c CommandLine) binary() string { return c.Prefix[len(c.Prefix)-1] }

// argv returns c.Prefix followed by the given options, without c.Args. mysqld lets later options override earlier ones.
func (c CommandLine) argv(options ...[]string) []string {
	return slices.Concat(append([][]string{c.Prefix}, options...)...)
}

// command prepares a short run of the mysqld binary, such as with --version. Cancelling ctx kills the process.
func (c CommandLine) command(ctx context.Context, options ...[]string) *exec.Cmd {
	cmd := proc.Command(ctx, c.argv(options...))
	cmd.Dir = "/"
	cmd.Env = []string{"LC_ALL=C"}
	cmd.SysProcAttr.Credential = c.credential()
	return cmd
}

// runConfined runs a command from [CommandLine.command] until it exits. If Landlock is available, the command can change
// files only in writableDirs. Even a run that starts no server loads MySQL's keyring, and creates it if it is missing.
func (c CommandLine) runConfined(cmd *exec.Cmd, writableDirs ...string) (exitErr, err error) {
	options := proc.ChildOptions{Credential: c.credential(), OnExit: func(err error) { exitErr = err }}
	if CheckLandlock() == nil {
		options.PrepareThread = func() error { return restrictWrites(writableDirs) }
	}

	child, err := proc.Start(cmd, options)
	if err != nil {
		return nil, err
	}
	<-child.Done
	return exitErr, nil
}

// credential returns the user and group to run mysqld as, without supplementary groups. It returns nil, which keeps the
// current user, unless the sidecar runs as root.
func (c CommandLine) credential() *syscall.Credential {
	if syscall.Geteuid() != 0 {
		return nil // validate has checked that this process already runs as that user
	}
	return &syscall.Credential{Uid: c.UID, Gid: c.GID}
}

// Owner returns the owner that the files of a temporary mysqld must have.
func (c CommandLine) Owner() asuser.Owner { return asuser.Owner{UID: c.UID, GID: c.GID} }

// droppedOptions are the options of the live command line that a temporary mysqld must not get, and that a later option
// cannot override. The map value is true if the option takes a value.
var droppedOptions = map[string]bool{
	"chroot":               true,
	"console":              false,
	"core-file":            false,
	"coredumper":           false,
	"daemonize":            false,
	"debug-gdb":            false,
	"gdb":                  false,
	"init-file":            true,
	"initialize":           false,
	"initialize-insecure":  false,
	"no-monitor":           false,
	"tc-heuristic-recover": true,
	"user":                 true,
}

// shortOptionNames maps the one-letter forms of [droppedOptions] to their long names.
var shortOptionNames = map[string]string{"-D": "daemonize", "-I": "initialize", "-u": "user", "-r": "chroot"}

// withoutDroppedOptions returns args without the options that a temporary mysqld must not get, such as --user and
// --init-file, and without their values. [droppedOptions] lists those options.
func withoutDroppedOptions(args []string) []string {
	var kept []string
	for i := 0; i < len(args); i++ {
		name, hasInlineValue := optionName(args[i])
		takesValue, drop := droppedOptions[name]
		if !drop {
			kept = append(kept, args[i])
			continue
		}
		if takesValue && !hasInlineValue && i+1 < len(args) {
			i++ // the next argument is the value
		}
	}
	return kept
}

// optionName returns the long name of the option in arg, with hyphens and without "loose-", and whether arg also
// contains its value.
func optionName(arg string) (name string, hasInlineValue bool) {
	isShortOption := len(arg) >= 2 && arg[0] == '-' && arg[1] != '-'
	if isShortOption {
		return shortOptionNames[arg[:2]], len(arg) > 2
	}

	name, _, hasInlineValue = strings.Cut(strings.TrimPrefix(arg, "--"), "=")
	return strings.TrimPrefix(strings.ReplaceAll(name, "_", "-"), "loose-"), hasInlineValue
}
