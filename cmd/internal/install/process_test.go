package install

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestServerWithUnreadableFilesIsNotTakenForAbsent(t *testing.T) {
	root := t.TempDir()
	for name, text := range map[string]string{
		"net/unix":   "Num RefCount Protocol Flags Type St Inode Path\n0: 00000002 00000000 00010000 0001 01 77 /run/mysqld.sock\n",
		"10/cmdline": "/usr/sbin/mysqld\x00",
		"11/cmdline": "/usr/sbin/mariadbd\x00",
		"11/fd/3":    "", // reading it as a link fails, also for root
		"12/cmdline": "/usr/sbin/sshd\x00",
		"12/fd/3":    "",
		"13/cmdline": "/usr/sbin/mysqld\x00", // it has just exited
	} {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.Mkdir(root+"/10/fd", 0o700), os.Symlink("socket:[77]", root+"/10/fd/3")); err != nil {
		t.Fatal(err)
	}

	servers, unreadable, err := listServerProcesses(root)
	if err != nil || len(servers) != 1 || servers[0].Socket != "/run/mysqld.sock" {
		t.Errorf("found %+v, %v", servers, err)
	}
	if got := fmt.Sprint(unreadable); !strings.HasPrefix(got, "mysqld is running as process 11,") || strings.Contains(got, "\n") {
		t.Errorf("unreadable: %s", got)
	}
}
