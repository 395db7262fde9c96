package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/install"
	"resilver/config/quote"
)

// This file is `setup --ssh` for a cluster whose replication resilver sets up. It inspects all nodes, installs on each,
// and waits for the cluster. Every step derives what is left from the node itself, so the command can be repeated after
// an interruption.

// target is a node that setup installs over SSH.
type target struct {
	bundle.Node
	login      string
	bundle     []byte
	inspection inspection

	bootstrapped bool // resilver sets up replication in its cluster
}

// bootstrapOverSSH runs `resilver setup --ssh` for a cluster whose replication resilver sets up (see --primary). It
// checks that all the nodes can be installed, installs resilver on each, and waits until the cluster replicates.
func (a *app) bootstrapOverSSH(ctx context.Context, cluster *bundle.Cluster, flags setupFlags, nodes []bundleOutput) error {
	targets, err := newTargets(ctx, cluster, nodes)
	if err != nil {
		return err
	}

	progress := a.progressWriter()
	if err := inspectAll(ctx, progress, cluster, targets, flags); err != nil {
		return err
	}
	if err := cluster.Commit(); err != nil {
		return err
	}
	if err := installAll(ctx, progress, targets, flags); err != nil {
		return fmt.Errorf("%w; run the same command again to resume", err)
	}
	if err := awaitAll(ctx, progress, targets); err != nil {
		return fmt.Errorf("%w; the sidecars keep trying, and you can run the same command again", err)
	}
	if err := markChangesComplete(cluster, flags, nodes); err != nil {
		return err
	}

	if a.wantsJSON() {
		return a.printJSON(setupOutput{Cluster: cluster.Name, Dir: cluster.Dir, Bundles: []bundleOutput{}})
	}
	status, _ := runRemote(ctx, "ssh", targets[0].login, asRoot("resilver status")) // its exit code reflects warnings too
	a.printf("\n")
	printLines(a.Stdout, "", strings.Split(strings.TrimSpace(status), "\n"))
	a.printf("\ncluster %s is ready; its keys are in %s: keep that directory, but not on the nodes\n",
		cluster.Name, cluster.Dir)
	return nil
}

// progressWriter returns the writer for progress messages: stdout, or stderr if stdout is reserved for JSON.
func (a *app) progressWriter() io.Writer {
	if a.wantsJSON() {
		return a.Stderr
	}
	return a.Stdout
}

var errNoNodeChanged = errors.New("no node was changed; fix the problems above, then run the command again")

// printLines prints each of the lines with a prefix. Use it for multi-line text, because [safeFprintf] removes the line
// breaks from its values.
func printLines(w io.Writer, prefix string, lines []string) {
	for _, line := range lines {
		safeFprintf(w, "%s%s\n", prefix, line)
	}
}

// newTargets returns a target for each node: the node's SSH login and a new installation bundle, ready to be installed
// over SSH. The bundles stay in memory, so an interruption leaves no keys on disk.
func newTargets(ctx context.Context, cluster *bundle.Cluster, nodes []bundleOutput) ([]*target, error) {
	var targets []*target
	for _, n := range nodes {
		b, err := cluster.Bundle(ctx, n.Node)
		if err != nil {
			return nil, err
		}
		text, err := b.Encode()
		if err != nil {
			return nil, err
		}

		node, _ := cluster.Node(n.Node)
		targets = append(targets, &target{
			Node:         node,
			login:        n.login,
			bundle:       text,
			bootstrapped: cluster.Bootstrap != nil,
		})
	}
	return targets, nil
}

// installAll runs `resilver install` on each node over SSH, and stops at the first failure. The order matters in two
// cases. A new cluster's first primary goes last, because after its restart it stays read-only until the other sidecars
// run. In an existing cluster, the primary goes first if its installation changes the replication account, because the
// replicas need that account.
func installAll(ctx context.Context, progress io.Writer, targets []*target, flags setupFlags) error {
	ordered := slices.Clone(targets)
	isFirstPrimary := func(t *target) bool { return t.inspection.Role == install.RoleFirstPrimary }
	if i := slices.IndexFunc(ordered, isFirstPrimary); i >= 0 {
		ordered = append(slices.Delete(ordered, i, i+1), targets[i])
	}
	changesAccount := func(t *target) bool { return t.inspection.ChangesAccount && !isFirstPrimary(t) }
	if i := slices.IndexFunc(ordered, changesAccount); i >= 0 {
		primary := ordered[i]
		ordered = slices.Insert(slices.Delete(ordered, i, i+1), 0, primary)
	}

	for _, t := range ordered {
		safeFprintf(progress, "installing on %s\n", t.Name)
		output, err := t.runInstall(ctx, "--no-doctor -o json "+remoteInstallFlags(flags, t.Name))
		if err != nil {
			return fmt.Errorf("%s: %w", t.Name, err)
		}

		var result installOutput
		if err := json.Unmarshal([]byte(output), &result); err != nil {
			return fmt.Errorf("%s: parse the output of the remote installation: %w", t.Name, err)
		}
		for _, note := range result.Notes {
			safeFprintf(progress, "  note: %s\n", note)
		}
		if len(result.PendingRestart) > 0 {
			safeFprintf(progress, "  note: mysqld must be restarted to apply %s; use --restart to restart it\n",
				strings.Join(result.PendingRestart, ", "))
		}
	}
	return nil
}

// remoteInstallFlags returns the flags that setup passes on to install on a node.
func remoteInstallFlags(flags setupFlags, node string) string {
	var args []string
	if flags.mayRestart(node) {
		args = append(args, "--restart")
	}
	if flags.remote.mode != "" && flags.primary == "" { // with --primary, the mode is in the bundle
		args = append(args, "--mode", flags.remote.mode)
	}
	if flags.remote.grantSysAdmin {
		args = append(args, "--grant-sys-admin")
	}
	if flags.remote.newReplicationPassword {
		args = append(args, "--new-replication-password")
	}
	return strings.Join(args, " ")
}

// awaitAll waits until each node is the writable primary, a healthy replica or an arbiter. It skips nodes whose mysqld
// is not running. It runs `resilver wait` over SSH on every node, not only on one, because only a node's own sidecar
// can say what blocks the clone onto that node.
func awaitAll(ctx context.Context, progress io.Writer, targets []*target) error {
	for _, t := range targets {
		if t.inspection.ServerDown {
			safeFprintf(progress, "note: mysqld on %s is not running\n", t.Name)
			continue
		}

		call := remoteCall{timeout: remoteCloneTimeout, progress: progress}
		output, err := call.run(ctx, "ssh", t.login, asRoot("resilver wait"))
		if err != nil {
			return fmt.Errorf("%s: %w", t.Name, err)
		}
		safeFprintf(progress, "%s\n", strings.TrimSpace(output))
	}
	return nil
}

// runInstall runs `resilver install` on the node, with this binary and the node's bundle. Both are sent through the
// one SSH connection into a private directory, which the remote shell removes even if the connection is lost.
func (t *target) runInstall(ctx context.Context, installArgs string) (string, error) {
	binary, err := os.Open(executablePath())
	if err != nil {
		return "", fmt.Errorf("read the resilver binary: %w", err)
	}
	defer func() { _ = binary.Close() }()
	info, err := binary.Stat()
	if err != nil {
		return "", fmt.Errorf("read the resilver binary: %w", err)
	}

	file := t.Name + bundle.Suffix
	script := strings.Join([]string{
		"set -e",
		`dir=$(mktemp -d "$PWD/.resilver-setup.XXXXXX")`, // /tmp may be mounted noexec
		`trap 'rm -rf "$dir"' EXIT`,
		"trap 'exit 1' HUP INT TERM PIPE",
		`cd "$dir"`,
		fmt.Sprintf("dd bs=1 count=%d of=%s 2>/dev/null", len(t.bundle), file), // unlike head, dd never reads ahead
		"cat >resilver",
		fmt.Sprintf(`test "$(wc -c <resilver)" -eq %d`, info.Size()),
		"chmod 700 resilver",
		asRoot("./resilver install ./" + file + " " + installArgs),
	}, "; ")

	call := remoteCall{timeout: remoteTimeout, stdin: io.MultiReader(bytes.NewReader(t.bundle), binary)}
	if strings.Contains(installArgs, "--restart") {
		call.timeout = remoteCloneTimeout
	}
	return call.run(ctx, "ssh", "-T", t.login, "sh -c "+quote.Shell(script))
}
