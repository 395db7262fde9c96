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

// imageVersion is part of the hash in an image's name. Increase it when buildImage changes the contents of an image.
const imageVersion = 1

// imageSpec describes the contents of an image.
type imageSpec struct {
	suite      string // the Debian release
	packages   string // comma-separated packages from suite
	sidPackage string // an optional package from Debian's next release (sid), such as MySQL's server
}

const (
	systemdPackages = "systemd,systemd-sysv,dbus"
	mariaDBPackages = systemdPackages + ",mariadb-server,mariadb-backup"
)

// imageSpecs holds the systems that [Image] can build, by name.
var imageSpecs = map[string]imageSpec{
	"bookworm": {suite: "bookworm", packages: mariaDBPackages},
	"trixie":   {suite: "trixie", packages: mariaDBPackages},
	"mysql":    {suite: "trixie", packages: systemdPackages + ",procps", sidPackage: "mysql-server"},
}

// imageLocks keeps parallel tests from building the same image twice. It holds a *sync.Mutex for each system, so that
// different images can be built at the same time.
var imageLocks sync.Map

// Image returns the name of a system's Docker image, and builds the image if it does not exist. system is either the
// name of a Debian release, which has that release's MariaDB, or "mysql" for the newest release with MySQL. A build
// takes one to three minutes, and needs root.
func Image(ctx context.Context, system string, log func(format string, args ...any)) (string, error) {
	spec, known := imageSpecs[system]
	if !known {
		return "", fmt.Errorf("unknown system %q", system)
	}

	entry, _ := imageLocks.LoadOrStore(system, new(sync.Mutex))
	lock := entry.(*sync.Mutex)
	lock.Lock()
	defer lock.Unlock()

	name := spec.imageName()
	if _, err := exec.LookPath("docker"); err != nil {
		return "", fmt.Errorf("docker is needed to test with systemd: %w", err)
	}
	if exists, err := imageExists(ctx, name); err != nil || exists {
		return name, err
	}

	if _, err := exec.LookPath("debootstrap"); err != nil {
		return "", fmt.Errorf("debootstrap is needed to build a systemd image (as root: apt-get install debootstrap): %w", err)
	}
	repository, err := findAptRepository(ctx, spec.suite)
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp("", "resilver-image-")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	log("building image %s for %s (1 to 3 minutes)", name, system)
	start := time.Now()
	if err := spec.buildImage(ctx, filepath.Join(dir, "root"), repository); err != nil {
		return "", err
	}
	log("built in %s", time.Since(start).Round(time.Second))
	return name, nil
}

// imageName returns a Docker image name that changes whenever the spec or imageVersion does.
func (spec imageSpec) imageName() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %s%s %d", spec.suite, spec.packages, spec.sidPackage, imageVersion))
	return fmt.Sprintf("resilver-systemd:%x", sum[:6])
}

func imageExists(ctx context.Context, name string) (bool, error) {
	imageID, err := run(ctx, "docker", "images", "-q", name)
	if err != nil {
		return false, err
	}
	return strings.TrimSpace(imageID) != "", nil
}

// buildImage installs the system from an apt repository into the directory root, and imports that as a Docker image.
func (spec imageSpec) buildImage(ctx context.Context, root, repository string) error {
	out, err := run(ctx, "debootstrap", "--variant=minbase", "--include="+spec.packages, spec.suite, root, repository)
	if err != nil {
		return fmt.Errorf("debootstrap: %w\n%s", err, lastLines(out))
	}
	if spec.sidPackage != "" {
		if err := spec.installSidPackage(ctx, root, repository); err != nil {
			return err
		}
	}

	for _, unneeded := range []string{"var/cache/apt", "var/lib/apt/lists", "usr/share/doc", "usr/share/man"} {
		if err := os.RemoveAll(filepath.Join(root, unneeded)); err != nil {
			return err
		}
	}
	return importImage(ctx, root, spec.imageName())
}

// installSidPackage installs spec.sidPackage from Debian's next release into the directory root, without starting its
// service.
func (spec imageSpec) installSidPackage(ctx context.Context, root, repository string) error {
	files := map[string]string{
		"etc/apt/sources.list.d/next.list": "deb " + repository + " sid main\n",
		"usr/sbin/policy-rc.d":             "#!/bin/sh\nexit 101\n", // forbids packages to start services
	}
	for path, text := range files {
		if err := os.WriteFile(filepath.Join(root, path), []byte(text), 0o755); err != nil { //nolint:gosec // policy-rc.d must be executable
			return err
		}
	}

	aptCommands := [][]string{
		{"update"},
		{"-y", "--no-install-recommends", "install", "--target-release", "sid", spec.sidPackage},
	}
	for _, args := range aptCommands {
		argv := append([]string{"chroot", root, "apt-get", "-o", "Acquire::Check-Valid-Until=false"}, args...)
		if out, err := run(ctx, argv...); err != nil {
			return fmt.Errorf("install %s: %w\n%s", spec.sidPackage, err, lastLines(out))
		}
	}

	return errors.Join(
		os.RemoveAll(filepath.Join(root, "usr/sbin/policy-rc.d")),
		// MySQL's package configures another port if a server on the build host uses the default one.
		os.RemoveAll(filepath.Join(root, "etc/mysql/mysql.conf.d/99-port-backoff.cnf")),
		// Machines that start from this image must not share a server UUID.
		os.RemoveAll(filepath.Join(root, "var/lib/mysql/auto.cnf")),
	)
}

// findAptRepository returns the URL from which this host gets the packages of a Debian suite. If the host does not use
// that suite, it returns the URL for the host's own release.
func findAptRepository(ctx context.Context, suite string) (string, error) {
	out, err := run(ctx, "apt-get", "indextargets", "--no-release-info", "--format", "$(CREATED_BY) $(RELEASE) $(REPO_URI)")
	if err != nil {
		return "", fmt.Errorf("list apt repositories: %w", err)
	}

	fallback := ""
	for line := range strings.Lines(out) {
		fields := strings.Fields(line)
		if len(fields) != 3 || fields[0] != "Packages" {
			continue
		}

		release, url := fields[1], fields[2]
		if release == suite {
			return url, nil
		}
		if !strings.Contains(release, "-") { // excludes -updates and -security
			fallback = url
		}
	}

	if fallback == "" {
		return "", errors.New("no apt repository is configured on this machine")
	}
	return fallback, nil
}

// importImage creates the Docker image name from the directory root.
func importImage(ctx context.Context, root, name string) error {
	tar := newCommand(ctx, "tar", "-C", root, "-c", ".")
	dockerImport := newCommand(ctx, "docker", "import", "-", name)
	reader, writer := io.Pipe()
	tar.Stdout = writer
	dockerImport.Stdin = reader

	go func() { _ = writer.CloseWithError(tar.Run()) }()
	if out, err := dockerImport.CombinedOutput(); err != nil {
		return fmt.Errorf("docker import: %w\n%s", err, lastLines(string(out)))
	}
	return nil
}

// run runs a program on the host, and returns its combined standard output and standard error.
func run(ctx context.Context, argv ...string) (string, error) {
	out, err := newCommand(ctx, argv...).CombinedOutput()
	if err != nil && ctx.Err() != nil {
		err = errors.Join(err, context.Cause(ctx))
	}
	return string(out), err
}

// runDocker runs a docker command. If it fails, the error starts with errorPrefix and ends with the command's output.
func runDocker(ctx context.Context, errorPrefix string, args ...string) error {
	if out, err := run(ctx, append([]string{"docker"}, args...)...); err != nil {
		return fmt.Errorf("%s: %w: %s", errorPrefix, err, lastLines(out))
	}
	return nil
}

// newCommand prepares a non-interactive command in the C locale. Cancelling ctx kills its whole process group.
func newCommand(ctx context.Context, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), "LC_ALL=C", "DEBIAN_FRONTEND=noninteractive")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	return cmd
}

// lastLines returns the last 15 lines of a program's output.
func lastLines(output string) string {
	lines := strings.Split(strings.TrimSpace(output), "\n")
	return strings.Join(lines[max(0, len(lines)-15):], "\n")
}
