package sandbox

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/testtier"
)

// runInMountNamespace runs a shell script in a mount namespace with the bind mounts, and returns its output.
func runInMountNamespace(t *testing.T, mounts []BindMount, writable []string, script string) string {
	t.Helper()
	var out []byte
	err := proc.OnDisposableThread(func() error {
		if err := enterMountNamespace(mounts, writable); err != nil {
			return err
		}
		out, _ = exec.Command("sh", "-c", script).CombinedOutput()
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

// TestInvariant16BindMountsRedirectWrites checks that writes to a bind mount's target go to its source, that all other
// paths are read-only, and that other processes do not see the mounts. Mounts may be nested, and symlinks are not
// followed. Without root, CheckBindMount must fail.
func TestInvariant16BindMountsRedirectWrites(t *testing.T) {
	t.Run("current kernel", checkBindMounts)
	t.Run("kernel without mount_setattr", func(t *testing.T) {
		mountSetattr = func(int, string, uint, *unix.MountAttr) error { return unix.ENOSYS }
		defer func() { mountSetattr = unix.MountSetattr }()
		checkBindMounts(t)
	})
}

func checkBindMounts(t *testing.T) {
	testtier.Integration(t)
	if os.Geteuid() != 0 {
		if CheckBindMount() == nil {
			t.Fatal("bind mounts without root")
		}
		return
	}
	if err := CheckBindMount(); err != nil {
		t.Fatal(err)
	}
	base := t.TempDir()
	path := func(name string) string { return filepath.Join(base, name) }
	for _, dir := range []string{"ext/lab", "a/new", "b/new", "area", "victim"} {
		if err := os.MkdirAll(path(dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"ext/g.ibd", "ext/lab/far.ibd", "victim/precious"} {
		if err := os.WriteFile(path(name), []byte("live"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	bindMounts := []BindMount{{path("ext/lab"), path("b/new")}, {path("ext"), path("a/new")}}
	out := runInMountNamespace(t, bindMounts, []string{path("area")}, "cd "+base+`
		cat ext/g.ibd ext/lab/far.ibd; echo new > ext/g.ibd; echo new > ext/lab/far.ibd; echo new > area/x
		echo bad > victim/precious; echo bad > stray; rm victim/precious; mkdir `+path("ext/deep/er")+` -p`)
	if n := strings.Count(out, "No such file"); n != 2 {
		t.Errorf("a live file could be seen: %s", out)
	}
	if n := strings.Count(out, "Read-only file system"); n != 3 {
		t.Errorf("something else could be written to: %s", out)
	}
	for name, want := range map[string]string{"ext/g.ibd": "live", "ext/lab/far.ibd": "live", "victim/precious": "live",
		"a/new/g.ibd": "new\n", "b/new/far.ibd": "new\n", "area/x": "new\n"} {
		if text, err := os.ReadFile(path(name)); err != nil || string(text) != want {
			t.Errorf("%s is %q, %v", name, text, err)
		}
	}
	if _, err := os.Stat(path("stray")); err == nil {
		t.Error("a file was made outside")
	}
	if err := os.Symlink(path("victim"), path("link")); err != nil {
		t.Fatal(err)
	}
	for _, c := range []BindMount{{path("link"), path("a/new")}, {path("ext"), path("link")}, {path("victim"), path("none")}} {
		if err := proc.OnDisposableThread(func() error { return enterMountNamespace([]BindMount{c}, nil) }); err == nil {
			t.Errorf("%+v was mounted", c)
		}
	}
	if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Contains(string(mounts), base) {
		t.Errorf("other processes see a bind mount: %v", err)
	}
}
