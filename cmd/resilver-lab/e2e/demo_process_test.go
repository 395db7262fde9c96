//go:build proof

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// demoUser is the user who runs a demo. The zero value is the user who runs the tests.
type demoUser struct {
	as  *syscall.Credential
	env []string
	dir string
}

// ordinaryUser returns a user who owns only a new home directory, with links to the downloaded servers. If the tests do
// not run as root, it returns their own user.
func ordinaryUser(t *testing.T, engine string) demoUser {
	t.Helper()
	home, err := os.MkdirTemp("/tmp", "user-") // short, for sockets
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(home)) })
	servers := filepath.Join(home, ".cache", "resilver-lab")
	must(t, os.MkdirAll(servers, 0o755))
	server, err := lab.FindOrDownloadServer(t.Context(), engine, "", logWriter{t})
	must(t, err)
	if server.Root != "" {
		tree, err := filepath.EvalSymlinks(filepath.Dir(server.Root))
		must(t, err)
		must(t, os.Symlink(tree, filepath.Join(servers, engine)))
	}
	r := demoUser{dir: home, env: []string{"HOME=" + home, "PATH=" + os.Getenv("PATH"), "LANG=C.UTF-8", "GORACE=" + os.Getenv("GORACE")}}
	if os.Geteuid() != 0 {
		return r
	}
	games, err := user.Lookup("games")
	must(t, err)
	uid, err := strconv.ParseUint(games.Uid, 10, 32)
	must(t, err)
	gid, err := strconv.ParseUint(games.Gid, 10, 32)
	must(t, err)
	r.as = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	for _, dir := range []string{home, filepath.Dir(servers), servers} {
		must(t, os.Chown(dir, int(uid), int(gid)))
	}
	t.Cleanup(func() { _ = os.Remove("/var/tmp/resilver-lab-" + games.Uid) }) // unless it has another lab
	return r
}

// labBinary is resilver-lab, built once, beside resilver.
var labBinary = sync.OnceValues(func() (string, error) {
	path := filepath.Join(filepath.Dir(binary), "resilver-lab")
	out, err := exec.Command("go", "build", "-o", path, "resilver/cmd/resilver-lab").CombinedOutput() //nolint:noctx // go test has a deadline
	if err != nil {
		return "", fmt.Errorf("build resilver-lab: %w: %s", err, out)
	}
	return path, nil
})

// labCommand returns a command that runs resilver-lab as this user.
func (r demoUser) labCommand(ctx context.Context, t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	program, err := labBinary()
	must(t, err)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env = r.dir, r.env
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: r.as}
	return cmd
}

func (r demoUser) startDemo(t *testing.T, engine string, args ...string) *demoProcess {
	t.Helper()
	return startDemoProcess(t, r.labCommand(t.Context(), t, append([]string{"demo", "--engine", engine, "--resilver", binary}, args...)...))
}

// demoProcess is a demo in its own process group, as under a terminal.
type demoProcess struct {
	cmd   *exec.Cmd
	lines chan string // each line; closed at the end
	all   []string
	dir   string // of its lab, once it is known
}

var labDirPattern = regexp.MustCompile(`nodes in (\S+)`)

func startDemoProcess(t *testing.T, cmd *exec.Cmd) *demoProcess {
	t.Helper()
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Setpgid = true
	out, in, err := os.Pipe()
	must(t, err)
	cmd.Stdout, cmd.Stderr = in, in
	must(t, cmd.Start())
	must(t, in.Close())
	d := &demoProcess{cmd: cmd, lines: make(chan string, 10000)}
	go func() {
		defer close(d.lines)
		defer out.Close()
		lines := bufio.NewScanner(out)
		for lines.Scan() {
			d.lines <- lines.Text()
		}
	}()
	return d
}

// readUntil reads lines up to one that contains text. It returns false at the end of the output.
func (d *demoProcess) readUntil(t *testing.T, text string) bool {
	t.Helper()
	limit := time.After(5 * time.Minute)
	for {
		select {
		case line, ok := <-d.lines:
			if !ok {
				return false
			}
			t.Logf("%s %s", time.Now().Format("15:04:05"), line)
			d.all = append(d.all, line)
			if m := labDirPattern.FindStringSubmatch(line); m != nil {
				d.dir = m[1]
			}
			if text != "" && strings.Contains(line, text) {
				return true
			}
		case <-limit:
			_ = syscall.Kill(-d.cmd.Process.Pid, syscall.SIGTERM)
			t.Fatalf("it neither ends nor says %q", text)
		}
	}
}

// awaitLine waits for a line that contains text.
func (d *demoProcess) awaitLine(t *testing.T, text string) {
	t.Helper()
	if !d.readUntil(t, text) {
		t.Fatalf("it ended without saying %q: %v", text, d.cmd.Wait())
	}
}

// wait waits until the output is closed, and returns the exit code, or -1 after a signal.
func (d *demoProcess) wait(t *testing.T) int {
	t.Helper()
	d.readUntil(t, "")
	_ = d.cmd.Wait() // the exit code is what is asked for
	return d.cmd.ProcessState.ExitCode()
}

func (d *demoProcess) text() string { return strings.Join(d.all, "\n") }

// requireCleanedUp checks that the lab's directory and its processes are gone.
func (d *demoProcess) requireCleanedUp(t *testing.T) {
	t.Helper()
	if d.dir == "" {
		t.Fatal("it did not say where its lab is")
	}
	requireLabRemoved(t, d.dir)
	d.dir = ""
}

func requireLabRemoved(t *testing.T, dir string) {
	t.Helper()
	if _, err := os.Lstat(dir); err == nil {
		t.Errorf("%s is left", dir)
	}
	requireNoLabProcess(t, dir)
}

// requireNoLabProcess checks that no process refers to the lab's directory.
func requireNoLabProcess(t *testing.T, dir string) {
	t.Helper()
	all, err := filepath.Glob("/proc/[0-9]*")
	must(t, err)
	for _, process := range all {
		command, _ := os.ReadFile(filepath.Join(process, "cmdline"))
		environ, _ := os.ReadFile(filepath.Join(process, "environ"))
		if strings.Contains(string(command)+string(environ), dir) {
			t.Errorf("%s is left: %q", process, command)
		}
	}
}
