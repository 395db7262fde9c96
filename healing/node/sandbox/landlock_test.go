package sandbox

import (
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/go-sql-driver/mysql"

	"resilver/healing/node/keystore"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/testtier"
)

// TestInvariant16LandlockRestrictsWrites checks that a restricted process can change files in its own directories, and
// can only read all others.
func TestInvariant16LandlockRestrictsWrites(t *testing.T) {
	testtier.Integration(t)
	if err := CheckLandlock(); err != nil {
		t.Fatal(err) // the kernels that this is tested on have it
	}
	base := t.TempDir()
	for _, dir := range []string{"area/a", "area/b", "live"} {
		if err := os.MkdirAll(filepath.Join(base, dir), 0o777); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(base, "live", "precious"), []byte("live"), 0o666); err != nil {
		t.Fatal(err)
	}
	before := listFiles(t, filepath.Join(base, "live"))
	var out []byte
	err := proc.OnDisposableThread(func() error {
		if err := restrictWrites([]string{filepath.Join(base, "area")}); err != nil {
			return err
		}
		out, _ = exec.Command("sh", "-c", "cd "+base+`
			echo x > area/a/f && mv area/a/f area/b/g && cat live/precious > /dev/null && echo fine
			echo bad > live/precious; : > live/precious; rm live/precious; mv live/precious area/a/; mv area/b/g live/
			mkdir live/d; ln -s x live/l; ln live/precious area/a/second; mkfifo live/p; echo bad > /tmp/resilver-stray`).CombinedOutput()
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(string(out), "fine\n") {
		t.Errorf("it cannot work in its own directory: %s", out)
	}
	if now := listFiles(t, filepath.Join(base, "live")); !slices.Equal(now, before) {
		t.Errorf("it changed %v into %v", before, now)
	}
	if text, err := os.ReadFile(filepath.Join(base, "live", "precious")); err != nil || string(text) != "live" {
		t.Errorf("the file says %q, %v", text, err)
	}
	if _, err := os.Lstat("/tmp/resilver-stray"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("it wrote to /tmp: %v", err)
	}
	if err := os.WriteFile(filepath.Join(base, "live", "ours"), nil, 0o666); err != nil {
		t.Errorf("this process is confined, too: %v", err)
	}
}

// TestInvariant16KernelBlocksUnknownPathOption checks that an unknown option with a live path does not prevent a
// test-start. If the server tries to write there, the kernel blocks it, and the error names the path.
func TestInvariant16KernelBlocksUnknownPathOption(t *testing.T) {
	o, live := stageMySQLClone(t)
	o.Paths = maps.Clone(o.Paths)
	o.Paths["keyring_of_tomorrow_file"] = live + "/keyring"
	known := mySQL.outputPaths
	defer func() { mySQL.outputPaths = known }()
	for _, c := range []struct{ variable, says string }{{"", ""}, {"pid_file", "mysqld.pid"}, {"innodb_undo_directory", "Filename"}} {
		mySQL.outputPaths = maps.Clone(known)
		delete(mySQL.outputPaths, c.variable) // its line in the option files names a live path
		before := listFiles(t, live)
		s, err := StartOnClone(t.Context(), o.Options, o.Datadir)
		if err == nil {
			err = s.Shutdown(t.Context())
		}
		if c.says == "" && err != nil || c.says != "" && (err == nil || !strings.Contains(err.Error(), c.says)) {
			t.Errorf("without %q in the list: %v", c.variable, err)
		}
		if now := listFiles(t, live); !slices.Equal(now, before) {
			t.Errorf("without %q in the list live files changed:\n%v\n%v", c.variable, before, now)
		}
	}
}

// checkCannotWriteOutside makes a scratch server try to write outside the staging area, to paths that its user owns. It
// tries CLONE, which creates directories and tablespaces, and logging to an existing file.
func checkCannotWriteOutside(t *testing.T, o Options) {
	t.Helper()
	live := filepath.Dir(o.StagingArea)
	precious := filepath.Join(live, "precious.log")
	if err := errors.Join(os.WriteFile(precious, []byte("live"), 0o600), os.Chown(precious, int(o.CommandLine.UID), int(o.CommandLine.GID))); err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open("mysql", "root@unix("+filepath.Join(o.StagingArea, workDirName, roleScratch, "mysqld.sock")+")/")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	for _, text := range []string{"SET GLOBAL general_log_file = '" + o.StagingArea + "/own.log'", "SET GLOBAL general_log = ON"} {
		if _, err := db.Exec(text); err != nil {
			t.Fatalf("it cannot write in the staging area: %v", err)
		}
	}
	for _, text := range []string{"CLONE LOCAL DATA DIRECTORY = '" + live + "/copy'", "SET GLOBAL general_log_file = '" + precious + "'"} {
		_, err := db.Exec(text)
		if _, refused := errors.AsType[*mysql.MySQLError](err); !refused {
			t.Errorf("%s: %v", text, err)
		}
		t.Log(err)
	}
	if _, err := os.Lstat(live + "/copy"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("it has cloned beside the staging area: %v", err)
	}
	if text, err := os.ReadFile(precious); err != nil || string(text) != "live" {
		t.Errorf("the live file says %q, %v", text, err)
	}
}

// TestInvariant16ScratchIsConfinedWithoutRoot runs the sidecar as mysqld's user, which owns the live files, with and
// without a user namespace.
func TestInvariant16ScratchIsConfinedWithoutRoot(t *testing.T) {
	for _, name := range []string{"plain", "in a user namespace"} {
		t.Run(name, func(t *testing.T) {
			o := withTemplate(t, newArea(t, "area"))
			as := syscall.SysProcAttr{Credential: o.CommandLine.credential()}
			if name != "plain" {
				as.Cloneflags = syscall.CLONE_NEWUSER
				as.UidMappings = []syscall.SysProcIDMap{{ContainerID: int(o.CommandLine.UID), HostID: int(o.CommandLine.UID), Size: 1}}
				as.GidMappings = []syscall.SysProcIDMap{{ContainerID: int(o.CommandLine.GID), HostID: int(o.CommandLine.GID), Size: 1}}
				try := exec.Command("true")
				try.SysProcAttr = &as
				if err := try.Run(); err != nil {
					t.Fatalf("the tests need user namespaces: %v", err)
				}
			}
			holder, _ := startScratchHolderAs(t, o, as)
			status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", holder.Process.Pid))
			if err != nil || !strings.Contains(string(status), "CapEff:\t0000000000000000") {
				t.Fatalf("the sidecar is no ordinary user: %v\n%s", err, status)
			}
			checkCannotWriteOutside(t, o)
		})
	}
}

// TestInvariant16ScratchNeedsMountNamespaceWithoutLandlock checks that a mount namespace replaces Landlock. Without
// either, a scratch server whose CLONE may write anywhere is not started.
func TestInvariant16ScratchNeedsMountNamespaceWithoutLandlock(t *testing.T) {
	o := withTemplate(t, newArea(t, "area"))
	confined, covered := CheckLandlock(), CheckBindMount()
	defer func() { checkLandlockErr, checkBindMountErr = confined, covered }()
	checkLandlockErr = ErrNoLandlock
	if covered == nil {
		if err := CheckScratchIsolation(80043); err != nil {
			t.Error(err)
		}
		s := mustStartScratch(t, o)
		checkCannotWriteOutside(t, o)
		if err := s.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	checkBindMountErr = syscall.EPERM
	if err := CheckScratchIsolation(90704); err != nil {
		t.Error(err)
	}
	for _, version := range []string{"8.0.43", "8.4.6-6", "9.6.0", "next"} {
		program := filepath.Join(filepath.Dir(o.StagingArea), "mysqld-"+version)
		script := "#!/bin/sh\n[ \"$2\" = --version ] || touch " + program + ".ran\necho mysqld Ver " + version + " for Linux\n"
		if err := os.WriteFile(program, []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
		o.CommandLine.Prefix = []string{program}
		if _, err := StartScratch(t.Context(), o, nil); !errors.Is(err, ErrNoKernelSandbox) {
			t.Errorf("%s: %v", version, err)
		}
		if _, err := os.Stat(program + ".ran"); err == nil {
			t.Errorf("%s was started", version)
		}
	}
}

// TestInvariant16KeyringIsProtectedWithoutLandlock checks that the test-start of an encrypted clone then runs in a mount
// namespace, in which the live files are read-only, and is refused if that is unavailable too.
func TestInvariant16KeyringIsProtectedWithoutLandlock(t *testing.T) {
	o, live := stageMySQLClone(t)
	o.Keys = keystore.Keys{File: live + "/keyring"}
	confined, covered := CheckLandlock(), CheckBindMount()
	defer func() { checkLandlockErr, checkBindMountErr = confined, covered }()
	checkLandlockErr = ErrNoLandlock

	if covered == nil {
		s, err := StartOnClone(t.Context(), o.Options, o.Datadir)
		if err != nil {
			t.Fatal(err)
		}
		writeErr := os.WriteFile(fmt.Sprintf("/proc/%d/root%s", s.child.PID, o.Keys.File), nil, 0o600)
		if err := s.Kill(); err != nil || !errors.Is(writeErr, syscall.EROFS) {
			t.Errorf("writing the keyring in the server's namespace: %v; kill: %v", writeErr, err)
		}
	}

	checkBindMountErr = syscall.EPERM
	if err := CheckKeyringIsolation("mysql"); !errors.Is(err, ErrKeyringUnprotected) {
		t.Errorf("without a sandbox: %v", err)
	}
	if err := CheckKeyringIsolation("mariadb"); err != nil {
		t.Error(err)
	}
}
