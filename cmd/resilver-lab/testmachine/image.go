package testmachine

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// imageVersion grows when what is done to the tree below changes.
const imageVersion = 1

// imageSpec is what an image has in it.
type imageSpec struct {
	suite, packages string
	// sidPackage are packages of Debian's next release, as MySQL's server.
	sidPackage string
}

const (
	systemdPackages = "systemd,systemd-sysv,dbus"
	mariaDBPackages = systemdPackages + ",mariadb-server,mariadb-backup"
)

var imageSpecs = map[string]imageSpec{
	"bookworm": {"bookworm", mariaDBPackages, ""},
	"trixie":   {"trixie", mariaDBPackages, ""},
	"mysql":    {"trixie", systemdPackages + ",procps", "mysql-server"},
}

// imageLocks keeps tests that run side by side from making an image each for
// itself: one lock for each system, as two images can be made at a time.
var imageLocks sync.Map

// Image makes the image of a system, a release of Debian with its MariaDB or, as
// mysql, the newest one with MySQL, or finds the one made before, and returns its
// name. Making it takes one to three minutes, and needs root.
func Image(ctx context.Context, of string, log func(format string, args ...any)) (string, error) {
	s, known := imageSpecs[of]
	if !known {
		return "", fmt.Errorf("unknown system %q", of)
	}
	lock, _ := imageLocks.LoadOrStore(of, new(sync.Mutex))
	lock.(*sync.Mutex).Lock()
	defer lock.(*sync.Mutex).Unlock()
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %s%s %d", s.suite, s.packages, s.sidPackage, imageVersion))
	name := fmt.Sprintf("resilver-systemd:%x", sum[:6])
	if _, err := exec.LookPath("docker"); err != nil {
		return "", fmt.Errorf("docker is needed to test with systemd: %w", err)
	}
	if out, err := run(ctx, "docker", "images", "-q", name); err != nil || strings.TrimSpace(out) != "" {
		return name, err
	}
	if _, err := exec.LookPath("debootstrap"); err != nil {
		return "", fmt.Errorf("debootstrap is needed to build a systemd image (as root: apt-get install debootstrap): %w", err)
	}
	from, err := findAptRepository(ctx, s.suite)
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp("", "resilver-image-")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	log("building image %s for %s (1 to 3 minutes)", name, of)
	begun := time.Now()
	root := filepath.Join(dir, "root")
	if out, err := run(ctx, "debootstrap", "--variant=minbase", "--include="+s.packages, s.suite, root, from); err != nil {
		return "", fmt.Errorf("debootstrap: %w\n%s", err, lastLines(out))
	}
	if s.sidPackage != "" {
		if err := s.installSidPackage(ctx, root, from); err != nil {
			return "", err
		}
	}
	for _, gone := range []string{"var/cache/apt", "var/lib/apt/lists", "usr/share/doc", "usr/share/man"} {
		if err := os.RemoveAll(filepath.Join(root, gone)); err != nil {
			return "", err
		}
	}
	if err := importImage(ctx, root, name); err != nil {
		return "", err
	}
	log("built in %s", time.Since(begun).Round(time.Second))
	return name, nil
}

// installSidPackage installs packages of the next release, whose servers must not be started
// here. One that finds the usual port taken by a server of this machine writes down
// another for itself, and one that is copied must not keep its UUID.
func (s imageSpec) installSidPackage(ctx context.Context, root, from string) error {
	for path, text := range map[string]string{"etc/apt/sources.list.d/next.list": "deb " + from + " sid main\n", "usr/sbin/policy-rc.d": "#!/bin/sh\nexit 101\n"} {
		if err := os.WriteFile(filepath.Join(root, path), []byte(text), 0o755); err != nil { //nolint:gosec // the second one is a program
			return err
		}
	}
	for _, argv := range [][]string{{"update"}, {"-y", "--no-install-recommends", "install", "--target-release", "sid", s.sidPackage}} {
		if out, err := run(ctx, append([]string{"chroot", root, "apt-get", "-o", "Acquire::Check-Valid-Until=false"}, argv...)...); err != nil {
			return fmt.Errorf("install %s: %w\n%s", s.sidPackage, err, lastLines(out))
		}
	}
	var errs []error
	for _, gone := range []string{"usr/sbin/policy-rc.d", "etc/mysql/mysql.conf.d/99-port-backoff.cnf", "var/lib/mysql/auto.cnf"} {
		errs = append(errs, os.RemoveAll(filepath.Join(root, gone)))
	}
	return errors.Join(errs...)
}

// findAptRepository is where this machine gets its packages of the suite from, or those of
// its own release.
func findAptRepository(ctx context.Context, suite string) (string, error) {
	out, err := run(ctx, "apt-get", "indextargets", "--no-release-info", "--format", "$(CREATED_BY) $(RELEASE) $(REPO_URI)")
	if err != nil {
		return "", fmt.Errorf("list apt repositories: %w", err)
	}
	other := ""
	for line := range strings.Lines(out) {
		word := strings.Fields(line)
		if len(word) != 3 || word[0] != "Packages" {
			continue
		}
		switch {
		case word[1] == suite:
			return word[2], nil
		case !strings.Contains(word[1], "-"): // neither -updates nor -security
			other = word[2]
		}
	}
	if other == "" {
		return "", errors.New("no apt repository is configured on this machine")
	}
	return other, nil
}

// importImage packs the tree into an image.
func importImage(ctx context.Context, root, name string) error {
	pack := newCommand(ctx, "tar", "-C", root, "-c", ".")
	take := newCommand(ctx, "docker", "import", "-", name)
	r, w := io.Pipe()
	pack.Stdout, take.Stdin = w, r
	go func() { _ = w.CloseWithError(pack.Run()) }()
	out, err := take.CombinedOutput()
	if err != nil {
		return fmt.Errorf("docker import: %w\n%s", err, lastLines(string(out)))
	}
	return nil
}

// run runs a program and returns all that it printed.
func run(ctx context.Context, argv ...string) (string, error) {
	out, err := newCommand(ctx, argv...).CombinedOutput()
	if err != nil && ctx.Err() != nil {
		err = errors.Join(err, context.Cause(ctx))
	}
	return string(out), err
}

// runDocker runs a command of docker; what says in an error what it was for.
func runDocker(ctx context.Context, what string, args ...string) error {
	if out, err := run(ctx, append([]string{"docker"}, args...)...); err != nil {
		return fmt.Errorf("%s: %w: %s", what, err, lastLines(out))
	}
	return nil
}

func newCommand(ctx context.Context, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), "LC_ALL=C", "DEBIAN_FRONTEND=noninteractive")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	return cmd
}

// lastLines is the end of a program's output.
func lastLines(out string) string {
	lines := strings.Split(strings.TrimSpace(out), "\n")
	return strings.Join(lines[max(0, len(lines)-15):], "\n")
}
