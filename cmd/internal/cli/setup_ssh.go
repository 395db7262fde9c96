package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
)

// remoteTimeout limits one command on a node.
const remoteTimeout = 20 * time.Minute

// remoteCloneTimeout limits a command that clones data or restarts mysqld. It is long because such a command fails on
// its own if it stalls.
const remoteCloneTimeout = 7 * 24 * time.Hour

// executablePath returns the path of the running binary, for copying it to the nodes.
func executablePath() string {
	path, err := os.Executable()
	if err != nil {
		return "resilver"
	}
	return path
}

// remoteResult is the result of the installation on one node.
type remoteResult struct {
	bundleOutput
	server         string // describes the node's mysqld in one line
	pendingRestart string // the options that need a restart of mysqld, or ""
	notes          []string
	replicaCount   int // 0 unless the node is the primary
}

// installOverSSH installs each node's bundle with the operator's own ssh and scp, and prints a line for each node. A
// failure on one node does not stop the installation on the others. A bundle contains keys, so its local file is
// deleted once it is installed. If all installations succeed, each mysqld whose options have changed is restarted,
// provided that --restart allows it. Finally, `resilver doctor` runs on each node.
func (a *app) installOverSSH(ctx context.Context, out setupOutput, flags setupFlags) error {
	var installed []remoteResult
	var failedNodes, keptFiles []string
	for _, b := range out.Bundles {
		result, err := a.installOnNode(ctx, b, flags.remote)
		if err != nil {
			failedNodes = append(failedNodes, b.Node+"="+b.login)
			keptFiles = append(keptFiles, b.File)
			a.printError(fmt.Errorf("%s: %w", b.Node, err))
			continue
		}

		safeFprintf(a.progressWriter(), "%s installed: %s\n", b.Node, result.server)
		for _, note := range result.notes {
			safeFprintf(a.progressWriter(), "%s: note: %s\n", b.Node, note)
		}
		installed = append(installed, result)
		if err := os.Remove(b.File); err != nil {
			a.printError(fmt.Errorf("cannot delete the bundle, which contains keys: %w", err))
		}
	}
	if len(failedNodes) > 0 {
		return fmt.Errorf("the installation failed on some nodes; to retry and delete their local bundles (%s), which contain keys, run: %s",
			strings.Join(keptFiles, ", "), flags.renewCommand(failedNodes))
	}

	if err := a.restartOverSSH(ctx, installed, flags.mayRestart); err != nil {
		return err
	}

	for _, result := range installed {
		output, err := runRemote(ctx, "ssh", result.login, asRoot("resilver doctor"))
		_, _ = io.WriteString(a.progressWriter(), "\n"+output)
		if err != nil && output == "" {
			return fmt.Errorf("%s: %w", result.Node, err)
		}
	}
	return nil
}

// restartOverSSH restarts each mysqld that needs a restart to apply changed options, and stops at the first one that
// does not come back. If mayRestart returns false for a node, it only prints that the restart is pending.
func (a *app) restartOverSSH(ctx context.Context, installed []remoteResult, mayRestart func(node string) bool) error {
	pending := slices.DeleteFunc(slices.Clone(installed), func(r remoteResult) bool { return r.pendingRestart == "" })
	// The primary goes last. It is the only node whose replicaCount can be above 0.
	slices.SortStableFunc(pending, func(x, y remoteResult) int { return x.replicaCount - y.replicaCount })

	for _, r := range pending {
		if !mayRestart(r.Node) {
			safeFprintf(a.progressWriter(), "%s: mysqld must be restarted to apply %s; use --restart to restart it\n",
				r.Node, r.pendingRestart)
			continue
		}

		call := remoteCall{timeout: remoteCloneTimeout, stdin: os.Stdin}
		if _, err := call.run(ctx, "ssh", r.login, asRoot("resilver install --restart --no-doctor")); err != nil {
			return fmt.Errorf("restart mysqld on %s: %w; the remaining nodes were not restarted", r.Node, err)
		}
		safeFprintf(a.progressWriter(), "%s: mysqld was restarted\n", r.Node)
	}
	return nil
}

// installOnNode copies this binary and the bundle to a node, runs `resilver install` on it, and deletes both copies.
// With --provision, it shows the progress of the clone.
func (a *app) installOnNode(ctx context.Context, b bundleOutput, flags installFlags) (remoteResult, error) {
	binary := executablePath()
	if _, err := runRemote(ctx, "scp", "-q", binary, b.File, scpHost(b.login)+":"); err != nil {
		return remoteResult{}, err
	}

	remoteBinary := quote.Shell("./" + filepath.Base(binary))
	command := remoteBinary + " install " + b.File + " --no-doctor -o json"
	if flags.mode != "" {
		command += " --mode " + flags.mode
	}
	if flags.grantSysAdmin {
		command += " --grant-sys-admin"
	}
	call := remoteCall{timeout: remoteTimeout, stdin: os.Stdin}
	if flags.provision {
		command += " --provision"
		call.timeout = remoteCloneTimeout
		call.progress = a.Stderr
	}

	output, err := call.run(ctx, "ssh", b.login, asRoot(command, "rm -f "+remoteBinary+" "+b.File))
	if err != nil {
		return remoteResult{}, err
	}

	var parsed installOutput
	if err := json.Unmarshal([]byte(output), &parsed); err != nil {
		return remoteResult{}, fmt.Errorf("parse the output of the remote installation: %w", err)
	}
	return remoteResult{
		bundleOutput:   b,
		server:         parsed.Server,
		pendingRestart: strings.Join(parsed.PendingRestart, ", "),
		notes:          parsed.Notes,
		replicaCount:   parsed.ReplicaCount,
	}, nil
}

// scpHost formats [USER@]ADDRESS for scp, which needs brackets around an IPv6 address.
func scpHost(login string) string {
	user, address, hasUser := strings.Cut(login, "@")
	if !hasUser {
		user, address = "", login
	}
	if strings.Contains(address, ":") {
		address = "[" + address + "]"
	}
	if hasUser {
		return user + "@" + address
	}
	return address
}

// asRoot returns a shell command for ssh that runs command as root, with sudo unless the login is root. The cleanup
// commands run afterwards in any case, and do not change the exit code. sudo gets -n, because there is no terminal at
// which to type a password.
func asRoot(command string, cleanup ...string) string {
	script := `if [ "$(id -u)" = 0 ]; then ` + command + `; else sudo -n ` + command + `; fi; code=$?; ` +
		strings.Join(append(cleanup, "exit $code"), "; ")
	return "sh -c " + quote.Shell(script)
}

// runRemote runs ssh or scp with the default timeout, and returns its output.
func runRemote(ctx context.Context, argv ...string) (string, error) {
	return remoteCall{timeout: remoteTimeout, stdin: os.Stdin}.run(ctx, argv...)
}

var errSudoPassword = errors.New("sudo on the remote host requires a password: log in and run the command manually, or allow passwordless sudo")

// remoteCall is one run of ssh or scp.
type remoteCall struct {
	timeout  time.Duration
	stdin    io.Reader
	progress io.Writer // receives stderr as it arrives; may be nil
}

// run runs the ssh or scp command in argv, and returns its stdout, even if it fails. The error's text is the command's
// stderr, or only the last line of it if c.progress has already shown the rest. The error is errSudoPassword if sudo
// has asked for a password.
func (c remoteCall) run(ctx context.Context, argv ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()

	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...) //nolint:gosec // the operator's own ssh, at the address that the operator gave
	cmd.Stdin = c.stdin
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	if c.progress != nil {
		cmd.Stderr = io.MultiWriter(&stderr, c.progress)
	}
	err := cmd.Run()
	if err == nil {
		return stdout.String(), nil
	}

	text := strings.TrimSpace(stderr.String())
	if c.progress != nil { // the operator has seen the earlier lines
		text = text[strings.LastIndex(text, "\n")+1:]
	}
	if strings.Contains(text, "a password is required") {
		return stdout.String(), errSudoPassword
	}
	return stdout.String(), errors.New(cmp.Or(text, err.Error()))
}
