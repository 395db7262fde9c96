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

// remoteTimeout bounds one command on a node.
const remoteTimeout = 20 * time.Minute

// remoteCloneTimeout bounds one that clones data or restarts mysqld, which ends by itself if that stalls.
const remoteCloneTimeout = 7 * 24 * time.Hour

// executablePath is this program's own file, as a user would copy it.
func executablePath() string {
	path, err := os.Executable()
	if err != nil {
		return "resilver"
	}
	return path
}

// remoteResult is what the installation on one node said.
type remoteResult struct {
	bundleOutput
	server         string // what runs there, in a line
	pendingRestart string // why its mysqld must be restarted
	notes          []string
	replicaCount   int
}

// installOverSSH installs on each node by the operator's own ssh and scp, a line a node;
// one that fails does not keep the others from being installed. A bundle is removed once
// its node has it: it holds keys.
func (a *app) installOverSSH(ctx context.Context, out setupOutput, f setupFlags) error {
	var done []remoteResult
	var failed, kept []string
	for _, b := range out.Bundles {
		r, err := a.installOnNode(ctx, b, f.remote)
		if err != nil {
			failed, kept = append(failed, b.Node+"="+b.login), append(kept, b.File)
			a.printError(fmt.Errorf("%s: %w", b.Node, err))
			continue
		}
		a.printf("%s installed: %s\n", b.Node, r.server)
		for _, note := range r.notes {
			a.printf("%s: note: %s\n", b.Node, note)
		}
		done = append(done, r)
		if err := os.Remove(b.File); err != nil {
			a.printError(fmt.Errorf("cannot delete the bundle, which contains keys: %w", err))
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("the installation failed on some nodes; to retry and delete their local bundles (%s), which contain keys, run: %s", strings.Join(kept, ", "), f.renewCommand(failed))
	}
	if err := a.restartOverSSH(ctx, done, f.mayRestart); err != nil {
		return err
	}
	for _, r := range done {
		said, err := runRemote(ctx, "ssh", r.login, asRoot("resilver doctor"))
		_, _ = io.WriteString(a.Stdout, "\n"+said)
		if err != nil && said == "" {
			return fmt.Errorf("%s: %w", r.Node, err)
		}
	}
	return nil
}

// restartOverSSH restarts the servers that wait for it, the primary last, and stops at the
// first that does not come up. Where that was not asked for, it says which wait.
func (a *app) restartOverSSH(ctx context.Context, all []remoteResult, may func(node string) bool) error {
	all = slices.DeleteFunc(slices.Clone(all), func(r remoteResult) bool { return r.pendingRestart == "" })
	slices.SortStableFunc(all, func(x, y remoteResult) int { return x.replicaCount - y.replicaCount })
	for _, r := range all {
		if !may(r.Node) {
			a.printf("%s: mysqld must be restarted to apply %s; use --restart to restart it\n", r.Node, r.pendingRestart)
			continue
		}
		call := remoteCall{timeout: remoteCloneTimeout, stdin: os.Stdin}
		if _, err := call.run(ctx, "ssh", r.login, asRoot("resilver install --restart --no-doctor")); err != nil {
			return fmt.Errorf("restart mysqld on %s: %w; the remaining nodes were not restarted", r.Node, err)
		}
		a.printf("%s: mysqld was restarted\n", r.Node)
	}
	return nil
}

// installOnNode copies program and bundle to a node, installs, and removes both there. How far
// a copy of data is it shows meanwhile.
func (a *app) installOnNode(ctx context.Context, b bundleOutput, f installFlags) (remoteResult, error) {
	program := executablePath()
	if _, err := runRemote(ctx, "scp", "-q", program, b.File, scpHost(b.login)+":"); err != nil {
		return remoteResult{}, err
	}
	command := quote.Shell("./"+filepath.Base(program)) + " install " + b.File + " --no-doctor -o json"
	if f.mode != "" {
		command += " --mode " + f.mode
	}
	if f.grantSysAdmin {
		command += " --grant-sys-admin"
	}
	call := remoteCall{timeout: remoteTimeout, stdin: os.Stdin}
	if f.provision {
		command += " --provision"
		call.timeout, call.progress = remoteCloneTimeout, a.Stderr
	}
	said, err := call.run(ctx, "ssh", b.login, asRoot(command, "rm -f "+quote.Shell("./"+filepath.Base(program))+" "+b.File))
	if err != nil {
		return remoteResult{}, err
	}
	var answer installOutput
	if err := json.Unmarshal([]byte(said), &answer); err != nil {
		return remoteResult{}, fmt.Errorf("parse the output of the remote installation: %w", err)
	}
	return remoteResult{b, answer.Server, strings.Join(answer.PendingRestart, ", "), answer.Notes, answer.ReplicaCount}, nil
}

// scpHost is an address as scp wants it.
func scpHost(login string) string {
	user, address, named := strings.Cut(login, "@")
	if !named {
		user, address = "", login
	}
	if strings.Contains(address, ":") {
		address = "[" + address + "]"
	}
	if named {
		return user + "@" + address
	}
	return address
}

// asRoot runs a command as root there, who may be logged in already, and whatever
// comes after it; the exit code is the command's. sudo must not wait for a password
// that nobody can type.
func asRoot(command string, after ...string) string {
	return "sh -c " + quote.Shell(`if [ "$(id -u)" = 0 ]; then `+command+`; else sudo -n `+command+`; fi; code=$?; `+strings.Join(append(after, "exit $code"), "; "))
}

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

// run returns the command's output. Its error is the command's stderr.
func (c remoteCall) run(ctx context.Context, argv ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()

	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...) //nolint:gosec // the operator's own ssh, at the address that the operator gave
	cmd.Stdin, cmd.Stdout, cmd.Stderr = c.stdin, &stdout, &stderr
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
