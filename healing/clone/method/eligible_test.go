package method

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/healing/clone/tool"
)

// writeScript writes a shell script that stands in for a tool.
func writeScript(t *testing.T, dir, name, script string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

func mustNewPhysical(t *testing.T, name tool.Name, dirs ...string) *Physical {
	t.Helper()
	p, err := newPhysical(name, PhysicalOptions{Dirs: dirs, StallTimeout: time.Second, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPhysicalEligibleExplainsIncompatibility(t *testing.T) {
	dir, none := t.TempDir(), t.TempDir()
	writeScript(t, dir, "mariadb-backup", `echo "$0 based on MariaDB server 10.11.18-MariaDB debian-linux-gnu (x86_64)" >&2`)
	writeScript(t, dir, "mbstream", "exit 0")
	writeScript(t, dir, "xtrabackup", `echo "xtrabackup version 8.4.0-3 based on MySQL server 8.4.0 Linux (x86_64) (revision id: b7a39a1f)"`)
	writeScript(t, dir, "xbstream", "exit 0")
	odd := t.TempDir()
	writeScript(t, odd, "mariabackup", "echo hello")
	writeScript(t, odd, "mbstream", "exit 0")
	writeScript(t, odd, "xtrabackup", "echo no such option >&2; exit 3")
	writeScript(t, odd, "xbstream", "exit 0")
	bare := t.TempDir()
	writeScript(t, bare, "xtrabackup", "exit 0")
	xtrabackup := func(version string) string {
		dir := t.TempDir()
		writeScript(t, dir, "xtrabackup", "echo xtrabackup version "+version+"-1 based on MySQL server "+version+" Linux >&2")
		writeScript(t, dir, "xbstream", "exit 0")
		return dir
	}
	mariabackup := func(version string) *Physical {
		dir := t.TempDir()
		writeScript(t, dir, "mariadb-backup", "echo based on MariaDB server "+version+"-MariaDB >&2")
		writeScript(t, dir, "mbstream", "exit 0")
		return mustNewPhysical(t, tool.Mariabackup, dir)
	}
	for name, c := range map[string]struct {
		p    *Physical
		f    Facts
		says string // empty if the method is eligible
	}{
		"mariabackup":           {mustNewPhysical(t, tool.Mariabackup, none, dir), Facts{Flavor: "mariadb", VersionNumber: 101106}, ""},
		"xtrabackup":            {mustNewPhysical(t, tool.Xtrabackup, dir), Facts{Flavor: "mysql", VersionNumber: 80405}, ""},
		"other flavour":         {mustNewPhysical(t, tool.Mariabackup, dir), Facts{Flavor: "mysql", VersionNumber: 90704}, "requires MariaDB, but the server is mysql"},
		"8.0.35, newer server":  {mustNewPhysical(t, tool.Xtrabackup, xtrabackup("8.0.35")), Facts{Flavor: "mysql", VersionNumber: 80043}, ""},
		"8.0.33, newer server":  {mustNewPhysical(t, tool.Xtrabackup, xtrabackup("8.0.33")), Facts{Flavor: "mysql", VersionNumber: 80043}, "upgrade it to 8.0.34"},
		"encrypted, 10.11.7":    {mariabackup("10.11.7"), Facts{Flavor: "mariadb", VersionNumber: 101107, Encrypted: true}, "plain text: upgrade MariaDB to 10.11.8"},
		"encrypted, 10.11.8":    {mariabackup("10.11.8"), Facts{Flavor: "mariadb", VersionNumber: 101108, Encrypted: true}, ""},
		"encrypted, 11.3":       {mariabackup("11.3.2"), Facts{Flavor: "mariadb", VersionNumber: 110302, Encrypted: true}, "upgrade MariaDB to 11.4.2"},
		"encrypted, 11.8":       {mariabackup("11.8.1"), Facts{Flavor: "mariadb", VersionNumber: 110801, Encrypted: true}, ""},
		"encrypted, xtrabackup": {mustNewPhysical(t, tool.Xtrabackup, dir), Facts{Flavor: "mysql", VersionNumber: 80405, Encrypted: true}, "does not use xtrabackup for encrypted data"},
		"no flavour":            {mustNewPhysical(t, tool.Xtrabackup, dir), Facts{}, "requires MySQL, but the server is unknown"},
		"too old":               {mustNewPhysical(t, tool.Mariabackup, dir), Facts{Flavor: "mariadb", VersionNumber: 100525}, "the oldest supported version is MariaDB 10.6"},
		"missing":               {mustNewPhysical(t, tool.Mariabackup, none), Facts{Flavor: "mariadb", VersionNumber: 101106}, "mariadb-backup not found in"},
		"no unpacker":           {mustNewPhysical(t, tool.Xtrabackup, bare), Facts{Flavor: "mysql", VersionNumber: 80405}, "xbstream not found in"},
		"another version":       {mustNewPhysical(t, tool.Xtrabackup, dir), Facts{Flavor: "mysql", VersionNumber: 90704}, "is version 8.4, but the server is version 9.7"},
		"unreadable version":    {mustNewPhysical(t, tool.Mariabackup, odd), Facts{Flavor: "mariadb", VersionNumber: 101106}, "unexpected output"},
		"does not run":          {mustNewPhysical(t, tool.Xtrabackup, odd), Facts{Flavor: "mysql", VersionNumber: 80405}, "no such option"},
	} {
		fits, why := c.p.Eligible(t.Context(), c.f)
		if fits != (c.says == "") || !strings.Contains(why, c.says) {
			t.Errorf("%s: %v, %q", name, fits, why)
		}
	}
	if p := mustNewPhysical(t, tool.Xtrabackup, dir); p.Name() != "xtrabackup" {
		t.Error(p.Name())
	}
}
