// Package tool finds and runs the physical backup tools at both ends of a clone: the donor takes the backup, and
// the recipient unpacks and prepares it. It neither chooses a backup's options nor validates the result. It may
// import only healing/{clone,node}, watchdog and config packages.
//
// To support another tool, add an entry to kinds in tool.go, a command line in healing/clone/donor/command.go, a
// method in healing/clone/method that reads its position, a key in config, and the wiring in
// cmd/internal/sidecar/healer.go.
package tool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"resilver/watchdog/series"
)

// Name is what configuration, requests and history call a backup tool.
type Name string

// The tools. Percona's was not run: its part was proved with a stand-in that
// has its command line (package xtrabackuptest).
const (
	Mariabackup Name = "mariabackup"
	Xtrabackup  Name = "xtrabackup"
)

type toolSpec struct {
	flavor          string   // of the servers that it copies
	backup, extract []string // names of the programs
}

var toolSpecs = map[Name]toolSpec{
	Mariabackup: {"mariadb", []string{"mariadb-backup", "mariabackup"}, []string{"mbstream"}},
	Xtrabackup:  {"mysql", []string{"xtrabackup"}, []string{"xbstream"}},
}

// Binaries are a tool's on this machine: one makes and prepares backups, the
// other unpacks their stream.
type Binaries struct{ Backup, Extract string }

// Finder looks for programs in Dirs, in order.
type Finder struct {
	Dirs []string

	mu       sync.Mutex
	versions map[string]cachedVersion
}

// Find looks for a tool's programs.
func (f *Finder) Find(name Name) (Binaries, error) {
	k := toolSpecs[name]
	backup, err := f.FindBinary(k.backup...)
	if err != nil {
		return Binaries{}, err
	}
	extract, err := f.FindBinary(k.extract...)
	return Binaries{backup, extract}, err
}

// FindBinary looks for a program by any of its names.
func (f *Finder) FindBinary(names ...string) (string, error) {
	for _, name := range names {
		for _, dir := range f.Dirs {
			path := filepath.Join(dir, name)
			if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o111 != 0 {
				return path, nil
			}
		}
	}
	return "", fmt.Errorf("%s not found in %v: install it, or add its directory to the sidecar's PATH", names[0], f.Dirs)
}

// FindCompatible finds a tool that may copy a server of this flavour and version: it must
// be of the same release series, as files of another may mean something else.
func (f *Finder) FindCompatible(ctx context.Context, name Name, flavor string, server int) (Binaries, error) {
	k := toolSpecs[name]
	switch {
	case flavor != k.flavor:
		return Binaries{}, fmt.Errorf("%s requires %s, but the server is %s", name, series.Engine(k.flavor), cmp.Or(flavor, "unknown"))
	case series.UnsupportedReason(flavor, server) != "":
		return Binaries{}, errors.New(series.UnsupportedReason(flavor, server))
	}
	found, err := f.Find(name)
	if err != nil {
		return Binaries{}, err
	}
	is, err := f.versionOf(ctx, found.Backup)
	switch {
	case err != nil:
		return found, err
	case is/100 != server/100:
		return found, fmt.Errorf("the installed %s is version %s, but the server is version %s", name, series.Number(is/100), series.Number(server/100))
	case name == Xtrabackup && is < oldestXtrabackup:
		return found, fmt.Errorf("the installed xtrabackup is version 8.0.%d, which refuses newer servers: upgrade it to 8.0.%d or later", is%100, oldestXtrabackup%100)
	}
	return found, nil
}

// oldestXtrabackup is the first release that backs up later patch releases of its series. Every supported server is
// newer than it.
const oldestXtrabackup = 80034

// cachedVersion is what a program said of itself when it was this file.
type cachedVersion struct {
	size    int64
	modTime time.Time
	number  int
}

// versionOf is a program's version as one number, 101118 for 10.11.18. Each
// file is asked once.
func (f *Finder) versionOf(ctx context.Context, program string) (int, error) {
	info, err := os.Stat(program)
	if err != nil {
		return 0, fmt.Errorf("get the backup tool's version: %w", err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if v := f.versions[program]; v.number > 0 && v.size == info.Size() && v.modTime.Equal(info.ModTime()) {
		return v.number, nil
	}
	n, err := queryVersion(ctx, program)
	if err != nil {
		return 0, fmt.Errorf("ask %s for its version: %w", program, err)
	}
	if f.versions == nil {
		f.versions = map[string]cachedVersion{}
	}
	f.versions[program] = cachedVersion{info.Size(), info.ModTime(), n}
	return n, nil
}

const versionTimeout = 20 * time.Second

// versionPattern is in what both tools say of themselves: "… based on MariaDB
// server 10.11.18-MariaDB …", "… version 8.4.0-3 based on MySQL server 8.4.0 …".
var versionPattern = regexp.MustCompile(`based on (?:MariaDB|MySQL) server (\d{1,2})\.(\d{1,2})(?:\.(\d{1,2}))?\b`)

func queryVersion(ctx context.Context, program string) (int, error) {
	// Both tools print it to standard error, but a wrapper script may redirect that.
	out := &stderrBuffer{}
	c := Command{Argv: []string{program, "--version"}, UID: uint32(os.Geteuid()), GID: uint32(os.Getegid()), Stdout: out}
	p, err := c.run(ctx, versionTimeout)
	if err != nil {
		return 0, err
	}
	said := out.tailText() + "\n" + p.stderr.tailText()
	m := versionPattern.FindStringSubmatch(said)
	if m == nil {
		return 0, fmt.Errorf("unexpected output: %.80q", strings.TrimSpace(said))
	}
	number := 0
	for _, part := range m[1:] {
		n, _ := strconv.Atoi("0" + part)
		number = number*100 + n
	}
	return number, nil
}
