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

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/proc"
)

// CommandLine is how the live mysqld is run: what is before its options, its
// options as on its command line, and whom it runs as.
type CommandLine struct {
	// Prefix is everything up to and including mysqld: usually one word, more
	// where a loader runs it.
	Prefix []string
	// Args are its options. Those that name option files come first, as
	// mysqld wants them.
	Args []string
	// UID and GID are the datadir's owner.
	UID, GID uint32
}

func (p CommandLine) validate() error {
	switch {
	case len(p.Prefix) == 0:
		return errors.New("no mysqld binary given")
	case !filepath.IsAbs(p.Prefix[0]):
		return fmt.Errorf("binary %q is not an absolute path", p.Prefix[0])
	case os.Geteuid() != 0 && uint32(os.Geteuid()) != p.UID:
		return fmt.Errorf("only root or uid %d can run a temporary mysqld", p.UID)
	}
	return nil
}

// argv is the whole command line; later options win over earlier ones.
func (p CommandLine) argv(options ...[]string) []string {
	return slices.Concat(append([][]string{p.Prefix}, options...)...)
}

// command runs the program for an answer; ctx bounds it.
func (p CommandLine) command(ctx context.Context, options ...[]string) *exec.Cmd {
	cmd := proc.Command(ctx, p.argv(options...))
	cmd.Dir = "/"
	cmd.Env = []string{"LC_ALL=C"}
	cmd.SysProcAttr.Credential = p.credential()
	return cmd
}

// Owner is whose the files of a private server are.
func (p CommandLine) Owner() asuser.Owner { return asuser.Owner{UID: p.UID, GID: p.GID} }

// droppedOptions are options of the live command line that a private server must not
// have, and cannot be told otherwise by a later option. True: the option
// takes a value.
var droppedOptions = map[string]bool{
	"daemonize": false, "initialize": false, "initialize-insecure": false, "init-file": true,
	"user": true, "chroot": true, "core-file": false, "coredumper": false, "console": false, "gdb": false,
	"tc-heuristic-recover": true, "no-monitor": false, "debug-gdb": false,
}

// shortOptionNames are the one-letter forms of dropped options.
var shortOptionNames = map[string]string{"-D": "daemonize", "-I": "initialize", "-u": "user", "-r": "chroot"}

// withoutDroppedOptions returns the live options without the dropped ones.
func withoutDroppedOptions(args []string) []string {
	var out []string
	for i := 0; i < len(args); i++ {
		name, value := optionName(args[i])
		takes, drop := droppedOptions[name]
		if !drop {
			out = append(out, args[i])
			continue
		}
		if takes && !value && i+1 < len(args) {
			i++ // its value is the next word
		}
	}
	return out
}

// optionName is the option's name in one form, and whether its value is in
// the same word.
func optionName(arg string) (string, bool) {
	if len(arg) >= 2 && arg[0] == '-' && arg[1] != '-' {
		return shortOptionNames[arg[:2]], len(arg) > 2
	}
	name, _, value := strings.Cut(strings.TrimPrefix(arg, "--"), "=")
	return strings.TrimPrefix(strings.ReplaceAll(name, "_", "-"), "loose-"), value
}
