package install

import (
	"context"
	"slices"
	"strings"
	"testing"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/healing/topology/vip"
	"resilver/watchdog/sys/statedir"
)

const (
	testVirtualIP = "192.0.2.100"
	sidecarDropIn = unitDir + SidecarUnit + ".d/virtual-ip.conf"
	fenceDropIn   = unitDir + fenceUnit + ".d/virtual-ip.conf"
)

// fakeHost is a node whose units are running. Its processes have the same ID.
type fakeHost struct {
	vip.Address
	t    *testing.T
	root string
	held bool
	err  error
}

func newFakeHost(t *testing.T) *fakeHost { return &fakeHost{t: t, root: t.TempDir()} }

func (h *fakeHost) Present() (bool, error) { return h.held, h.err }

func (h *fakeHost) Remove() error {
	h.held = false
	return nil
}

func (h *fakeHost) machine() Machine {
	answers := map[string]string{"is-active": "active", "is-enabled": "enabled", "--property=MainPID": "7"}
	return Machine{
		Root:    h.root,
		Address: func(config.VirtualIP) vip.Address { return h },
		Run: func(_ context.Context, argv ...string) (string, error) {
			for _, arg := range argv {
				if answer, found := answers[arg]; found {
					return answer, nil
				}
			}
			return "", nil
		},
	}
}

func (h *fakeHost) write(path, text string) {
	h.t.Helper()
	if err := h.machine().write(file{path, 0o644, text}); err != nil {
		h.t.Fatal(err)
	}
}

// setRunning sets the state of the running processes, which is the sidecar's virtual IP and their capabilities in
// hexadecimal.
func (h *fakeHost) setRunning(virtualIP, capabilities string) {
	h.t.Helper()
	h.write(statedir.VirtualIPFile.In(config.Default().StateDir), `"`+virtualIP+`"`)
	h.write("/proc/7/status", "CapEff:\t"+capabilities+"\n")
}

func (h *fakeHost) planner(virtualIP string) *planner {
	p := &planner{Options: Options{Machine: h.machine()}, binaryPath: defaultBinaryPath}
	p.Node, p.Config = "db1", config.Default()
	p.Config.Node.VirtualIP = virtualIP
	return p
}

// install applies the steps that concern the units, and compares their changes with want.
func (h *fakeHost) install(virtualIP string, want ...string) {
	h.t.Helper()
	p := h.planner(virtualIP)
	_, steps := p.steps()
	for _, plan := range steps[2:] { // without the binary and the configuration
		if err := plan(h.t.Context()); err != nil {
			h.t.Fatal(err)
		}
	}

	var got []string
	if err := p.Apply(h.t.Context(), func(what string) { got = append(got, what) }); err != nil {
		h.t.Fatal(err)
	}
	if !slices.Equal(got, want) {
		h.t.Errorf("got the changes\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestVirtualIPDropIns(t *testing.T) {
	const (
		reload         = "systemctl daemon-reload"
		restartSidecar = "systemctl restart resilver.service"
		restartFence   = "systemctl try-restart resilver-fence.service"
	)
	h := newFakeHost(t)
	h.setRunning("", "22")
	h.install("")
	h.install(testVirtualIP, "write "+sidecarDropIn, "write "+fenceDropIn, reload, restartSidecar, restartFence)

	// The installation was interrupted, and the sidecar was only reloaded.
	h.setRunning(testVirtualIP, "22")
	h.install(testVirtualIP, reload, restartSidecar, restartFence)
	if !h.machine().FenceCannotRenewVirtualIP(t.Context()) {
		t.Error("the fence process lacks the capability unnoticed")
	}

	h.setRunning(testVirtualIP, "3022")
	h.install(testVirtualIP)
	h.install("192.0.2.101", restartSidecar)
	if h.machine().FenceCannotRenewVirtualIP(t.Context()) {
		t.Error("the fence process has the capability")
	}

	h.held = true
	h.install("", "systemctl try-restart resilver.service", "remove the virtual IP 192.0.2.100 if this host has it",
		"remove "+sidecarDropIn, "remove "+fenceDropIn, reload, restartSidecar, restartFence)
	if h.held {
		t.Error("the former address stays")
	}

	h.setRunning("", "22")
	h.write(sidecarDropIn, "# An operator's own drop-in.\n")
	h.install("")
}

func TestAdoptVirtualIP(t *testing.T) {
	for name, c := range map[string]struct{ text, bundle, want string }{
		"added":               {"node:\n  name: db1\n", "2001:db8::100", "2001:db8::100"},
		"changed":             {"node:\n  virtual_ip: 192.0.2.99\n", testVirtualIP, testVirtualIP},
		"added after removal": {"node:\n  virtual_ip: \"\"\n", testVirtualIP, testVirtualIP},
		"removed":             {"node.virtual_ip: 192.0.2.99 dev eth1\n", bundle.NoVirtualIP, ""},
		"set manually":        {"node.virtual_ip: 192.0.2.99\n", "", "192.0.2.99"},
		"own interface":       {"node.virtual_ip: 192.0.2.100 dev eth1\n", testVirtualIP, "192.0.2.100 dev eth1"},
		"other interface":     {"node.virtual_ip: 192.0.2.100 dev eth1\n", "192.0.2.100 dev eth2", "192.0.2.100 dev eth2"},
	} {
		p := &planner{Options: Options{Bundle: &bundle.Bundle{VirtualIP: c.bundle}}, configText: c.text}
		if err := p.adoptVirtualIP(); err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		var got string
		if err := getKey(p.configText, virtualIPKey, &got); err != nil || got != c.want {
			t.Errorf("%s: %v\n%s", name, err, p.configText)
		}
	}
}

func TestRefuseVirtualIP(t *testing.T) {
	h := newFakeHost(t)
	for cause, fix := range map[error]string{vip.ErrNoInterface: `node.virtual_ip: "192.0.2.100 dev INTERFACE"`, vip.ErrNotOurs: "keepalived"} {
		h.err = cause
		if err := h.planner(testVirtualIP).refuseVirtualIP(t.Context()); err == nil || !strings.Contains(err.Error(), fix) {
			t.Errorf("%v: got %v", cause, err)
		}
	}

	h.err = nil
	p := h.planner(testVirtualIP)
	p.packaged, p.Binary = true, "/root/resilver"
	if err := p.refuseVirtualIP(t.Context()); err == nil || !strings.Contains(err.Error(), "upgrade the resilver package") {
		t.Errorf("an older package: got %v", err)
	}
}

func TestUninstallRemovesVirtualIP(t *testing.T) {
	for _, held := range []bool{true, false} {
		h := newFakeHost(t)
		h.install(testVirtualIP, "write "+sidecarDropIn, "write "+fenceDropIn, "systemctl daemon-reload",
			"systemctl restart resilver.service", "systemctl try-restart resilver-fence.service")
		h.setRunning(testVirtualIP, "3022")
		h.held = held

		m := h.machine()
		r, err := PlanUninstall(t.Context(), RemoveOptions{Machine: m, Package: true})
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(r.Warning, "holds the virtual IP "+testVirtualIP) != held {
			t.Errorf("held %t: warning %q", held, r.Warning)
		}

		h.held = true // the node may become the primary in the meantime
		if err := r.Apply(t.Context(), func(string) {}); err != nil {
			t.Fatal(err)
		}
		if h.held || m.exists(sidecarDropIn) || m.exists(fenceDropIn) {
			t.Errorf("the address or a drop-in stays after %+v", r.Changes)
		}
	}
}
