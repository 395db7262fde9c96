package testmachine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"resilver/watchdog/sys/retry"
)

// ownerLabel is the Docker label that holds the PID of the test process that created a container or network.
const ownerLabel = "resilver.test.pid"

// Machine is a container that runs systemd. /var/lib and /srv are on volumes that survive power cuts.
type Machine struct{ containerID string }

const (
	bootTimeout     = 90 * time.Second
	shutdownTimeout = 2 * time.Minute // shorter than TimeoutStopSec= in the sidecar's unit
)

// Start starts a machine and waits until it has booted. It first removes the machines that dead test processes have
// left behind.
func Start(ctx context.Context, image, hostname string) (*Machine, error) {
	if err := removeLeftovers(ctx); err != nil {
		return nil, err
	}
	return startContainer(ctx, image, hostname, "--security-opt", seccompUnconfined)
}

const seccompUnconfined = "seccomp=unconfined"

// startContainer starts a machine with additional arguments for `docker run`, and waits until it has booted.
func startContainer(ctx context.Context, image, hostname string, extraArgs ...string) (*Machine, error) {
	argv := []string{
		"docker", "run", "--detach", "--hostname", hostname, "--label", ownerLabel + "=" + strconv.Itoa(os.Getpid()),
		"--cap-add", "SYS_ADMIN", "--cap-add", "NET_ADMIN",
		// SYS_PTRACE lets a test inspect the sidecar's process. The sidecar's unit does not grant it that capability.
		"--cap-add", "SYS_PTRACE",
		"--tmpfs", "/run", "--tmpfs", "/run/lock", "--volume", "/sys/fs/cgroup:/sys/fs/cgroup:rw", "--cgroupns=host",
		"--volume", "/var/lib", "--volume", "/srv",
	}
	argv = append(argv, extraArgs...)
	out, err := run(ctx, append(argv, image, "/sbin/init")...)
	if err != nil {
		return nil, fmt.Errorf("start a machine: %w\n%s", err, lastLines(out))
	}

	machine := &Machine{containerID: strings.TrimSpace(out)}
	if err := machine.waitForBoot(ctx); err != nil {
		return nil, errors.Join(err, machine.Remove())
	}
	return machine, nil
}

// waitForBoot waits until systemd has finished starting its units, even if some of them have failed.
func (m *Machine) waitForBoot(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, bootTimeout)
	defer cancel()

	for {
		out, err := m.Run(ctx, "systemctl", "is-system-running")
		state := strings.TrimSpace(out)
		if state == "running" || state == "degraded" {
			return nil
		}

		if waitErr := retry.Wait(ctx, 100*time.Millisecond); waitErr != nil {
			return fmt.Errorf("the machine is not up: %s: %w", state, errors.Join(err, waitErr))
		}
	}
}

// Run runs a program in the machine, and returns its combined standard output and standard error.
func (m *Machine) Run(ctx context.Context, argv ...string) (string, error) {
	out, err := run(ctx, append([]string{"docker", "exec", m.containerID}, argv...)...)
	if err != nil {
		return out, fmt.Errorf("%s: %w: %s", strings.Join(argv, " "), err, lastLines(out))
	}
	return out, nil
}

// WriteFile creates a file and its parent directories in the machine, as root. mode is an argument for chmod.
func (m *Machine) WriteFile(ctx context.Context, path, mode, text string) error {
	cmd := newCommand(ctx, "docker", "exec", "--interactive", m.containerID, "sh", "-c",
		`mkdir -p "$(dirname "$1")" && cat > "$1" && chmod "$2" "$1"`, "sh", path, mode)
	cmd.Stdin = strings.NewReader(text)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("write %s: %w: %s", path, err, lastLines(string(out)))
	}
	return nil
}

// CopyFromHost copies a file from the host into the machine.
func (m *Machine) CopyFromHost(ctx context.Context, from, to string) error {
	return runDocker(ctx, "copy "+from, "cp", from, m.containerID+":"+to)
}

// CutPower simulates a power failure by killing the container.
func (m *Machine) CutPower(ctx context.Context) error {
	return runDocker(ctx, "cut the power", "kill", m.containerID)
}

// WaitForShutdown waits until the machine has shut itself down.
func (m *Machine) WaitForShutdown(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, shutdownTimeout)
	defer cancel()
	return runDocker(ctx, "the machine is not down", "wait", m.containerID)
}

// Boot starts the machine again after a power cut or a shutdown, and waits until it has booted.
func (m *Machine) Boot(ctx context.Context) error {
	if err := runDocker(ctx, "boot", "start", m.containerID); err != nil {
		return err
	}
	return m.waitForBoot(ctx)
}

// Remove removes the machine and its volumes.
func (m *Machine) Remove() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return runDocker(ctx, "remove the machine", "rm", "--force", "--volumes", m.containerID)
}

// Network is a Docker network in which machines can resolve each other's host names. Each machine keeps its IP address
// across power cuts.
type Network struct {
	// MissingSyscalls fail with ENOSYS on machines that are started later, as they do on an older kernel.
	MissingSyscalls []string
	// SharedDirs maps a mount point to a directory of the host. Machines that are started later mount it, as they would
	// an NFS export.
	SharedDirs map[string]string

	name   string
	subnet int // the third octet of 10.197.x.0/24
	hosts  []string
}

// firstHostOctet is the last octet of the first machine's IP address.
const firstHostOctet = 11

// NewNetwork creates a network for machines with these host names. It first removes the machines and networks that dead
// test processes have left behind.
func NewNetwork(ctx context.Context, hosts ...string) (*Network, error) {
	if err := removeLeftovers(ctx); err != nil {
		return nil, err
	}

	n := &Network{name: fmt.Sprintf("resilver-test-%d-%d", os.Getpid(), time.Now().UnixNano()), hosts: hosts}

	// Another test process may already use a subnet, so try several.
	const tries = 20
	for i := range tries {
		n.subnet = (os.Getpid() + i) % 256
		out, err := run(ctx, "docker", "network", "create", "--label", ownerLabel+"="+strconv.Itoa(os.Getpid()),
			"--subnet", fmt.Sprintf("10.197.%d.0/24", n.subnet), n.name)
		if err == nil {
			return n, nil
		}
		if !strings.Contains(out, "overlaps") {
			return nil, fmt.Errorf("create a network: %w\n%s", err, lastLines(out))
		}
	}
	return nil, errors.New("create a network: no subnet is free")
}

// Address returns the IP address of a host, which does not have to be running.
func (n *Network) Address(host string) string {
	return fmt.Sprintf("10.197.%d.%d", n.subnet, firstHostOctet+slices.Index(n.hosts, host))
}

// Start starts one of the network's machines and waits until it has booted.
func (n *Network) Start(ctx context.Context, image, host string) (*Machine, error) {
	args := []string{"--network", n.name, "--ip", n.Address(host)}
	for _, peer := range n.hosts {
		args = append(args, "--add-host", peer+":"+n.Address(peer))
	}
	for mountPoint, dir := range n.SharedDirs {
		args = append(args, "--volume", dir+":"+mountPoint)
	}
	if len(n.MissingSyscalls) == 0 {
		return startContainer(ctx, image, host, append(args, "--security-opt", seccompUnconfined)...)
	}

	profile, err := os.CreateTemp("", "resilver-seccomp-")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.Remove(profile.Name()) }() // docker keeps its own copy

	rule := map[string]any{"names": n.MissingSyscalls, "action": "SCMP_ACT_ERRNO", "errnoRet": syscall.ENOSYS}
	err = json.NewEncoder(profile).Encode(map[string]any{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": []any{rule}})
	if err := errors.Join(err, profile.Close()); err != nil {
		return nil, err
	}
	return startContainer(ctx, image, host, append(args, "--security-opt", "seccomp="+profile.Name())...)
}

// ChangeAddress replaces the IP address of a running machine with another address in the network.
func (n *Network) ChangeAddress(ctx context.Context, m *Machine, address string) error {
	if err := runDocker(ctx, "remove the address", "network", "disconnect", n.name, m.containerID); err != nil {
		return err
	}
	return runDocker(ctx, "add the address", "network", "connect", "--ip", address, n.name, m.containerID)
}

// Remove removes the network. Its machines must be removed first.
func (n *Network) Remove() error { return removeNetwork(n.name) }

func removeNetwork(name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return runDocker(ctx, "remove the network", "network", "rm", name)
}

// removeLeftovers removes the machines and networks of test processes that no longer exist.
func removeLeftovers(ctx context.Context) error {
	removeMachine := func(id string) error { return (&Machine{containerID: id}).Remove() }
	if err := removeOrphans(ctx, []string{"docker", "ps", "--all"}, removeMachine); err != nil {
		return err
	}
	return removeOrphans(ctx, []string{"docker", "network", "ls"}, removeNetwork)
}

// removeOrphans lists Docker objects with listCommand, and removes those whose ownerLabel names a dead process.
func removeOrphans(ctx context.Context, listCommand []string, remove func(id string) error) error {
	const format = `{{.ID}} {{.Label "` + ownerLabel + `"}}`
	out, err := run(ctx, append(listCommand, "--filter", "label="+ownerLabel, "--format", format)...)
	if err != nil {
		return fmt.Errorf("list leftovers from earlier tests: %w\n%s", err, lastLines(out))
	}

	for line := range strings.Lines(out) {
		id, owner, _ := strings.Cut(strings.TrimSpace(line), " ")
		ownerPID, err := strconv.Atoi(owner)
		if err != nil {
			continue
		}
		if syscall.Kill(ownerPID, 0) == nil {
			continue // the owner is still running
		}
		_ = remove(id) // another test process may be removing it too
	}
	return nil
}
