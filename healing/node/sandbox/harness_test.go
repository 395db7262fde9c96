package sandbox

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/testtier"
)

// holdCommand makes the test binary act as a sidecar that starts a scratch server and waits to be killed.
const holdCommand = "hold-scratch"

func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == holdCommand {
		os.Exit(runScratchHolder(os.Args[2], os.Args[3]))
	}
	code := m.Run()
	if sharedTemplate != "" {
		_ = os.RemoveAll(sharedTemplate)
	}
	if mariaInitialised != "" {
		_ = os.RemoveAll(mariaInitialised)
	}
	if err := goleak.Find(); code == 0 && err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// sharedTemplate is the directory with the template datadir that the tests share.
var sharedTemplate string

func runScratchHolder(area, bin string) int {
	o, err := optionsFor(area, bin)
	if err == nil {
		var s *Server
		if s, err = StartScratch(background(), o, nil); err == nil {
			fmt.Println(s.child.PID)
			<-s.Done()
		}
	}
	fmt.Println(err)
	return 1
}

// findMysqld returns the mysqld that the project has fetched, or the one on PATH. It fails the test if there is none.
func findMysqld(t *testing.T) string {
	t.Helper()
	root := testtier.ServerDir(t, "mysql")
	fetched := filepath.Join(root, "bin", "mysqld")
	if _, err := os.Stat(fetched); err == nil {
		return fetched
	}
	found, err := exec.LookPath("mysqld")
	if err != nil {
		t.Fatal("no mysqld on PATH and none fetched: run make lab")
	}
	return found
}

// optionsFor returns the options for temporary servers in a staging area. If the tests run as root, the servers run as
// daemon.
func optionsFor(area, bin string) (Options, error) {
	p := CommandLine{Prefix: []string{bin}, UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}
	if os.Geteuid() == 0 {
		u, err := user.Lookup("daemon")
		if err != nil {
			return Options{}, err
		}
		uid, _ := strconv.Atoi(u.Uid)
		gid, _ := strconv.Atoi(u.Gid)
		p.UID, p.GID = uint32(uid), uint32(gid)
	}
	paths := livePaths()
	for name, value := range libraryPaths(bin) {
		paths[name] = value
	}
	return Options{CommandLine: p, Paths: paths, StagingArea: area, BootTimeout: time.Minute,
		Logger: slog.New(slog.DiscardHandler)}, nil
}

// libraryPaths returns the installation directories of a fetched server. They are empty for an installed server, which
// knows its own.
func libraryPaths(bin string) map[string]string {
	root := filepath.Join(filepath.Dir(bin), "..", "root", "usr")
	out := map[string]string{"basedir": "", "lc_messages_dir": "", "character_sets_dir": "", "plugin_dir": ""}
	if _, err := os.Stat(root); err == nil {
		out["lc_messages_dir"] = filepath.Join(root, "share", "mysql")
		out["character_sets_dir"] = filepath.Join(root, "share", "mysql", "charsets")
		out["plugin_dir"] = filepath.Join(root, "lib", "mysql", "plugin")
	}
	return out
}

// newArea creates a staging area that belongs to mysqld's user.
func newArea(t *testing.T, under string) Options {
	t.Helper()
	bin := findMysqld(t)
	dir, err := os.MkdirTemp("/tmp", "private-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	o, err := optionsFor(filepath.Join(dir, under), bin)
	if err != nil {
		t.Fatal(err)
	}
	o.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	if err := os.MkdirAll(o.StagingArea, 0o755); err != nil {
		t.Fatal(err)
	}
	err = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Chmod(path, 0o755), os.Chown(path, int(o.CommandLine.UID), int(o.CommandLine.GID)))
	})
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// withTemplate gives the staging area a template datadir, which is initialised only once for all tests.
func withTemplate(t *testing.T, o Options) Options {
	t.Helper()
	if sharedTemplate != "" {
		if out, err := exec.Command("cp", "-a", sharedTemplate+"/.", o.StagingArea).CombinedOutput(); err != nil {
			t.Fatalf("copy: %v\n%s", err, out)
		}
		return o
	}
	area, err := asuser.Open(o.StagingArea)
	if err != nil {
		t.Fatal(err)
	}
	defer area.Close()
	version, err := VersionOf(t.Context(), o.CommandLine)
	if err != nil {
		t.Fatal(err)
	}
	name, err := ensureTemplate(t.Context(), area, o, version, "")
	if err != nil {
		t.Fatal(err)
	}
	shared, err := os.MkdirTemp("/tmp", "private-template-")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Chmod(shared, 0o755), os.Chown(shared, int(o.CommandLine.UID), int(o.CommandLine.GID))); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("cp", "-a", filepath.Join(o.StagingArea, name), shared).CombinedOutput(); err != nil {
		t.Fatalf("copy: %v\n%s", err, out)
	}
	sharedTemplate = shared
	return o
}

func mustStartScratch(t *testing.T, o Options) *Server {
	t.Helper()
	s, err := StartScratch(t.Context(), o, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Kill(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// connectAsRoot returns a function that logs in as root, which has no password in a new datadir.
func connectAsRoot(t *testing.T) func(socket string) (*mysql.Server, error) {
	return func(socket string) (*mysql.Server, error) {
		return mysql.Open(mysql.Options{Socket: socket, User: "root", Timeout: 10 * time.Second,
			Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	}
}

// isAlive reports whether a process exists and is not a zombie.
func isAlive(pid int) bool {
	stat, err := proc.ReadStat(pid)
	return err == nil && !stat.Dying()
}

func eventually(t *testing.T, limit time.Duration, what string, check func() bool) {
	t.Helper()
	deadline := time.Now().Add(limit)
	for !check() {
		if time.Now().After(deadline) {
			t.Fatalf("%s: not within %s", what, limit)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// startScratchHolder starts another process that runs a scratch server. It returns that process and the server's pid.
func startScratchHolder(t *testing.T, o Options) (*exec.Cmd, int) {
	t.Helper()
	return startScratchHolderAs(t, o, syscall.SysProcAttr{})
}

// startScratchHolderAs is startScratchHolder with another user or other namespaces.
func startScratchHolderAs(t *testing.T, o Options, as syscall.SysProcAttr) (*exec.Cmd, int) {
	t.Helper()
	cmd := exec.Command("/proc/self/exe", holdCommand, o.StagingArea, o.CommandLine.Prefix[0]) // other users cannot enter the test binary's directory
	runtime.LockOSThread()                                                                     // Pdeathsig fires when the forking thread exits, and other tests destroy unlocked threads
	t.Cleanup(runtime.UnlockOSThread)
	as.Setpgid, as.Pdeathsig = true, syscall.SIGKILL
	cmd.SysProcAttr = &as
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(line))
	if err != nil {
		t.Fatalf("the holder says %q", line)
	}
	return cmd, pid
}
