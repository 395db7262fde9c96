//go:build proof

package systemd

import (
	"bufio"
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/ledger"
	"resilver/cmd/resilver-lab/testmachine"
	"resilver/config/quote"
	"resilver/watchdog/admin"
)

// site is two database servers and a host for an arbiter, as their packages leave them. The operator reaches them
// over SSH as the user admin, who has passwordless sudo.
type site struct {
	t             *testing.T
	engine        engine
	image         string
	net           *testmachine.Network
	db1, db2, arb *machine
	bin           string // contains resilver, and an ssh and scp that use the test's own key and known hosts
	dir           string // where the operator runs setup
	virtualIP     string // empty if the cluster has none
}

func newSite(t *testing.T, suite string, e engine, missingSyscalls ...string) *site {
	t.Helper()
	s := newEmptySite(t, suite, e)
	s.net.MissingSyscalls = missingSyscalls
	s.startMachines()
	return s
}

// newEmptySite returns a site whose machines are not started yet.
func newEmptySite(t *testing.T, suite string, e engine) *site {
	t.Helper()
	s := &site{t: t, engine: e, bin: buildPrograms(t), dir: t.TempDir()}
	var err error
	s.image, err = testmachine.SSHImage(t.Context(), suite, t.Logf)
	s.must(err)
	s.net, err = testmachine.NewNetwork(t.Context(), "db1", "db2", "arb", "vip", "db3") // no machine has the address of vip
	s.must(err)
	t.Cleanup(func() { s.must(s.net.Remove()) })

	s.createSSHClient()
	return s
}

func (s *site) startMachines() {
	s.t.Helper()
	s.db1, s.db2, s.arb = s.start("db1"), s.start("db2"), s.start("arb")
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) machines() []*machine { return []*machine{s.db1, s.db2, s.arb} }

func (s *site) createSSHClient() {
	s.t.Helper()
	ssh, err := exec.LookPath("ssh")
	s.must(err)
	key := filepath.Join(s.bin, "key")
	s.must(exec.CommandContext(s.t.Context(), "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key).Run()) //nolint:gosec // the test's own path

	wrapper := "#!/bin/sh\nexec " + quote.Shell(ssh, "-F", "none", "-i", key, "-o", "User=admin", "-o", "IdentitiesOnly=yes",
		"-o", "BatchMode=yes", "-o", "StrictHostKeyChecking=accept-new", "-o", "LogLevel=ERROR",
		"-o", "UserKnownHostsFile="+filepath.Join(s.bin, "known_hosts")) + ` "$@"` + "\n"
	s.must(os.WriteFile(filepath.Join(s.bin, "ssh"), []byte(wrapper), 0o700)) //nolint:gosec // a program

	scp, err := exec.LookPath("scp")
	s.must(err)
	wrapper = "#!/bin/sh\nexec " + quote.Shell(scp, "-S", filepath.Join(s.bin, "ssh")) + ` "$@"` + "\n"
	s.must(os.WriteFile(filepath.Join(s.bin, "scp"), []byte(wrapper), 0o700)) //nolint:gosec // a program
}

const sudoers = "/etc/sudoers.d/admin"

// start starts a machine from the stock image.
func (s *site) start(name string) *machine {
	s.t.Helper()
	started, err := s.net.Start(s.t.Context(), s.image, name)
	s.must(err)
	m := machineOf(s.t, started, name, s.engine)
	m.awaitServer()

	key, err := os.ReadFile(filepath.Join(s.bin, "key.pub"))
	s.must(err)
	m.sh("useradd --create-home --password '*' admin")
	m.must(m.WriteFile(s.t.Context(), "/home/admin/.ssh/authorized_keys", "644", string(key)))
	m.must(m.WriteFile(s.t.Context(), sudoers, "440", "admin ALL=(ALL) NOPASSWD: ALL\n"))
	return m
}

// setupCommand returns the command that creates the cluster.
func (s *site) setupCommand(ctx context.Context, flags ...string) *exec.Cmd {
	args := []string{"setup", "--cluster", "orders", "--primary", "db1", "--failover", "auto",
		"db1=" + s.net.Address("db1"), "db2=" + s.net.Address("db2"), "--arbiter", "arb=" + s.net.Address("arb")}
	if s.virtualIP != "" {
		args = append(args, "--virtual-ip", s.virtualIP)
	}
	return s.command(ctx, append(args, flags...)...)
}

// command returns a resilver command as the operator runs it.
func (s *site) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(s.bin, "resilver"), args...) //nolint:gosec // built here
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), "PATH="+s.bin+":"+os.Getenv("PATH"))
	return cmd
}

// setup runs that command, and checks its exit code and output.
func (s *site) setup(wantCode int, flags []string, wantOutput ...string) string {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 8*time.Minute)
	defer cancel()

	began := time.Now()
	cmd := s.setupCommand(ctx, flags...)
	out, err := cmd.CombinedOutput()
	s.t.Logf("setup %s took %.0f s:\n%s", flags, time.Since(began).Seconds(), out)
	if code := cmd.ProcessState.ExitCode(); code != wantCode {
		s.t.Fatalf("exit code %d, want %d: %v", code, wantCode, err)
	}
	for _, want := range wantOutput {
		if !strings.Contains(string(out), want) {
			s.t.Errorf("the output lacks %q", want)
		}
	}
	return string(out)
}

// interruptSetup kills `setup --ssh` and its ssh some time after it has printed a line that starts with prefix.
func (s *site) interruptSetup(prefix string, after time.Duration) {
	s.t.Helper()
	s.interrupt(s.setupCommand(s.t.Context(), "--ssh"), prefix, after)
}

// interrupt is [site.interruptSetup] for any setup command.
func (s *site) interrupt(cmd *exec.Cmd, prefix string, after time.Duration) {
	s.t.Helper()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	pipe, err := cmd.StdoutPipe()
	s.must(err)
	cmd.Stderr = cmd.Stdout
	s.must(cmd.Start())

	var seen []string
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		seen = append(seen, lines.Text())
		if strings.HasPrefix(lines.Text(), prefix) {
			time.Sleep(after)
			s.must(syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL))
			_ = cmd.Wait()
			return
		}
	}
	s.t.Fatalf("setup ended before it printed %q: %v\n%s", prefix, cmd.Wait(), strings.Join(seen, "\n"))
}

// install copies the binary and the machine's bundle, and installs it as Ansible would: without a terminal.
func (s *site) install(m *machine, flags string) (out string, code int) {
	s.t.Helper()
	m.must(m.CopyFromHost(s.t.Context(), filepath.Join(s.bin, "resilver"), "/root/"))
	m.must(m.CopyFromHost(s.t.Context(), filepath.Join(s.dir, m.name+".bundle"), "/root/"))

	out, code = m.try("cd /root && timeout 120 ./resilver install " + m.name + ".bundle " + flags)
	s.t.Logf("install on %s:\n%s", m.name, out)
	return out, code
}

// mustInstall runs install, and requires success and want in the output.
func (s *site) mustInstall(m *machine, flags, want string) {
	s.t.Helper()
	if out, code := s.install(m, flags); code != 0 || !strings.Contains(out, want) {
		s.t.Fatalf("install on %s: exit code %d, want 0 and %q", m.name, code, want)
	}
}

// await waits until the status on a machine satisfies ok, and returns it.
func (s *site) await(m *machine, what string, ok func(admin.Status) bool) admin.Status {
	s.t.Helper()
	for deadline := time.Now().Add(4 * time.Minute); time.Now().Before(deadline); time.Sleep(500 * time.Millisecond) {
		if status, answered := queryJSON[admin.Status](m, "status"); answered && ok(status) {
			return status
		}
	}

	out, _ := m.try("resilver status")
	s.t.Fatalf("not within 4 minutes: %s\n%s", what, out)
	return admin.Status{}
}

// awaitProtection waits until every node agrees that a failover would lose nothing. It returns the data nodes.
func (s *site) awaitProtection() (primary, replica *machine) {
	s.t.Helper()
	var status admin.Status
	for _, m := range s.machines() {
		status = s.await(m, m.name+" reports a healthy, protected cluster", func(status admin.Status) bool {
			protected := status.Failover != nil && status.Failover.Ready && status.Failover.Lossless
			return protected && status.Verdict.State == admin.ClusterHealthy
		})
	}

	if status.Writes.Node == "db1" {
		return s.db1, s.db2
	}
	return s.db2, s.db1
}

// writer inserts rows on whichever server accepts them, and remembers those that were acknowledged.
type writer struct {
	*ledger.Writer
	password string // for further connections
}

// open returns a connection pool of the application.
func (s *site) open(password, address string) *sql.DB {
	s.t.Helper()
	db, err := sql.Open("mysql", fmt.Sprintf("app:%s@tcp(%s:3306)/?timeout=1s&readTimeout=3s", password, address))
	s.must(err)
	s.t.Cleanup(func() { _ = db.Close() })
	return db
}

// startWriter creates the application on the primary. Its account cannot bypass read_only.
func (s *site) startWriter(primary *machine) *writer {
	s.t.Helper()
	password := rand.Text() + "-aZ9" // for validate_password
	primary.sql("CREATE DATABASE app; CREATE TABLE app.writes (id BIGINT PRIMARY KEY); CREATE TABLE app.faults (id INT PRIMARY KEY, note TEXT);" +
		"CREATE USER app@'%' IDENTIFIED BY '" + password + "'; GRANT SELECT, INSERT ON app.* TO app@'%'")

	db1 := s.open(password, s.net.Address("db1"))
	db2 := s.open(password, s.net.Address("db2"))
	insert := func(id uint64) string { return fmt.Sprintf("INSERT INTO app.writes VALUES (%d)", id) }

	w := ledger.StartWriter(context.WithoutCancel(s.t.Context()), 50*time.Millisecond, insert, db1, db2)
	s.t.Cleanup(w.Stop)
	return &writer{Writer: w, password: password}
}

// awaitWrites waits until further rows are acknowledged.
func (s *site) awaitWrites(w *writer) {
	s.t.Helper()
	want := w.Totals().Acknowledged + 20
	s.db1.wait("writes are acknowledged", func() bool { return w.Totals().Acknowledged >= want })
}

// checkNoLoss stops the writer, and requires every acknowledged row on both servers.
func (s *site) checkNoLoss(w *writer) {
	s.t.Helper()
	w.Stop()
	acknowledged := w.Commits()

	for _, m := range []*machine{s.db1, s.db2} {
		m.wait(m.name+" has every acknowledged row", func() bool {
			rows, err := ledger.ParseRows(m.sql("SELECT id FROM app.writes"))
			s.must(err)
			return len(acknowledged.Missing(rows)) == 0
		})
	}
	s.t.Logf("both servers have all %d acknowledged rows", len(acknowledged))
}
