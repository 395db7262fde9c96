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

// ownerLabel marks the containers of the tests with the process that made them.
const ownerLabel = "resilver.test.pid"

// Machine is one machine. /var/lib and /srv are on volumes that survive power cuts.
type Machine struct{ containerID string }

const (
	bootTimeout     = 90 * time.Second
	shutdownTimeout = 2 * time.Minute // shorter than TimeoutStopSec= of the sidecar
)

// Start starts a machine and waits until it is up. Machines that a dead test
// left behind are removed first.
func Start(ctx context.Context, image, hostname string) (*Machine, error) {
	if err := removeLeftovers(ctx); err != nil {
		return nil, err
	}
	return startContainer(ctx, image, hostname, "--security-opt", seccompUnconfined)
}

const seccompUnconfined = "seccomp=unconfined"

// startContainer starts a machine with further arguments of docker.
func startContainer(ctx context.Context, image, hostname string, args ...string) (*Machine, error) {
	argv := append([]string{"docker", "run", "--detach", "--hostname", hostname, "--label", ownerLabel + "=" + strconv.Itoa(os.Getpid()),
		// The last of them is for a test that looks at a sidecar from outside: its
		// own unit leaves it without.
		"--cap-add", "SYS_ADMIN", "--cap-add", "NET_ADMIN", "--cap-add", "SYS_PTRACE",
		"--tmpfs", "/run", "--tmpfs", "/run/lock", "--volume", "/sys/fs/cgroup:/sys/fs/cgroup:rw", "--cgroupns=host",
		"--volume", "/var/lib", "--volume", "/srv"}, args...)
	out, err := run(ctx, append(argv, image, "/sbin/init")...)
	if err != nil {
		return nil, fmt.Errorf("start a machine: %w\n%s", err, lastLines(out))
	}
	b := &Machine{containerID: strings.TrimSpace(out)}
	if err := b.waitForBoot(ctx); err != nil {
		return nil, errors.Join(err, b.Remove())
	}
	return b, nil
}

// waitForBoot waits until systemd has started what it starts, well or not.
func (b *Machine) waitForBoot(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, bootTimeout)
	defer cancel()
	for {
		out, err := b.Run(ctx, "systemctl", "is-system-running")
		switch state := strings.TrimSpace(out); state {
		case "running", "degraded":
			return nil
		}
		if ended := retry.Wait(ctx, 100*time.Millisecond); ended != nil {
			return fmt.Errorf("the machine is not up: %s: %w", strings.TrimSpace(out), errors.Join(err, ended))
		}
	}
}

// Run runs a program in the machine and returns all that it printed.
func (b *Machine) Run(ctx context.Context, argv ...string) (string, error) {
	out, err := run(ctx, append([]string{"docker", "exec", b.containerID}, argv...)...)
	if err != nil {
		return out, fmt.Errorf("%s: %w: %s", strings.Join(argv, " "), err, lastLines(out))
	}
	return out, nil
}

// Write writes a file in the machine, as root with the given mode.
func (b *Machine) Write(ctx context.Context, path, mode, text string) error {
	cmd := newCommand(ctx, "docker", "exec", "--interactive", b.containerID, "sh", "-c",
		`mkdir -p "$(dirname "$1")" && cat > "$1" && chmod "$2" "$1"`, "sh", path, mode)
	cmd.Stdin = strings.NewReader(text)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("write %s: %w: %s", path, err, lastLines(string(out)))
	}
	return nil
}

// Copy copies a file of this machine into the machine.
func (b *Machine) Copy(ctx context.Context, from, to string) error {
	return runDocker(ctx, "copy "+from, "cp", from, b.containerID+":"+to)
}

// Cut cuts the power.
func (b *Machine) Cut(ctx context.Context) error {
	return runDocker(ctx, "cut the power", "kill", b.containerID)
}

// Wait waits until the machine has shut itself down.
func (b *Machine) Wait(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, shutdownTimeout)
	defer cancel()
	return runDocker(ctx, "the machine is not down", "wait", b.containerID)
}

// Boot starts the machine after a cut or a shutdown and waits until it is up.
func (b *Machine) Boot(ctx context.Context) error {
	if err := runDocker(ctx, "boot", "start", b.containerID); err != nil {
		return err
	}
	return b.waitForBoot(ctx)
}

// Remove removes the machine and its volumes.
func (b *Machine) Remove() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return runDocker(ctx, "remove the machine", "rm", "--force", "--volumes", b.containerID)
}

// Network is a network of machines that know each other by name. Each has an
// address that it keeps over power cuts.
type Network struct {
	// MissingSyscalls fail with ENOSYS on machines that are started later, as they do on an older kernel.
	MissingSyscalls []string

	name   string
	subnet int
	hosts  []string
}

// firstHostOctet is the last number of the first machine's address.
const firstHostOctet = 11

// NewNetwork makes a network for machines with these names. Networks that a
// dead test left behind are removed first.
func NewNetwork(ctx context.Context, hosts ...string) (*Network, error) {
	if err := removeLeftovers(ctx); err != nil {
		return nil, err
	}
	n := &Network{name: fmt.Sprintf("resilver-test-%d-%d", os.Getpid(), time.Now().UnixNano()), hosts: hosts}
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

// Address is the address of a machine, which need not run.
func (n *Network) Address(host string) string {
	return fmt.Sprintf("10.197.%d.%d", n.subnet, firstHostOctet+slices.Index(n.hosts, host))
}

// Start starts one of the network's machines and waits until it is up.
func (n *Network) Start(ctx context.Context, image, host string) (*Machine, error) {
	args := []string{"--network", n.name, "--ip", n.Address(host)}
	for _, h := range n.hosts {
		args = append(args, "--add-host", h+":"+n.Address(h))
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

// Move gives a running machine another address of the network, in place of its own.
func (n *Network) Move(ctx context.Context, m *Machine, address string) error {
	if err := runDocker(ctx, "remove the address", "network", "disconnect", n.name, m.containerID); err != nil {
		return err
	}
	return runDocker(ctx, "add the address", "network", "connect", "--ip", address, n.name, m.containerID)
}

// Remove removes the network; its machines must be removed before.
func (n *Network) Remove() error { return removeNetwork(n.name) }

func removeNetwork(name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return runDocker(ctx, "remove the network", "network", "rm", name)
}

// removeLeftovers removes machines and networks whose test is gone.
func removeLeftovers(ctx context.Context) error {
	for _, kind := range []struct {
		list   []string
		remove func(id string) error
	}{
		{[]string{"ps", "--all"}, func(id string) error { return (&Machine{containerID: id}).Remove() }},
		{[]string{"network", "ls"}, removeNetwork},
	} {
		argv := append([]string{"docker"}, kind.list...)
		out, err := run(ctx, append(argv, "--filter", "label="+ownerLabel, "--format", "{{.ID}} {{.Label \""+ownerLabel+"\"}}")...)
		if err != nil {
			return fmt.Errorf("list leftovers from earlier tests: %w\n%s", err, lastLines(out))
		}
		for line := range strings.Lines(out) {
			id, text, _ := strings.Cut(strings.TrimSpace(line), " ")
			if pid, err := strconv.Atoi(text); err != nil || syscall.Kill(pid, 0) == nil {
				continue
			}
			_ = kind.remove(id) // another test process may be removing it too
		}
	}
	return nil
}
