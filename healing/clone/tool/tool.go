// Package tool finds and runs the physical backup tools at both ends of a clone: the donor takes the backup, and
// the recipient unpacks and prepares it. It neither chooses a backup's options nor validates the result. It may
// import only healing/{clone,node}, watchdog and config packages.
//
// To support another tool, add an entry to toolSpecs in tool.go, a command line in healing/clone/donor/command.go, a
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

// Name identifies a backup tool in the configuration, in requests and in the history.
type Name string

// The supported tools. Percona's real xtrabackup is untested: the tests use a stand-in with the same command line
// (package xtrabackuptest).
const (
	Mariabackup Name = "mariabackup"
	Xtrabackup  Name = "xtrabackup"
)

type toolSpec struct {
	flavor  string   // the flavor of the servers that the tool can back up
	backup  []string // the possible names of Binaries.Backup
	extract []string // the possible names of Binaries.Extract
}

var toolSpecs = map[Name]toolSpec{
	Mariabackup: {"mariadb", []string{"mariadb-backup", "mariabackup"}, []string{"mbstream"}},
	Xtrabackup:  {"mysql", []string{"xtrabackup"}, []string{"xbstream"}},
}

// Binaries are the paths of a tool's two programs on this machine.
type Binaries struct {
	Backup  string // takes and prepares backups
	Extract string // unpacks a backup stream
}

// Finder looks for programs in Dirs, in order.
type Finder struct {
	Dirs []string

	mu       sync.Mutex
	versions map[string]cachedVersion
}

// Find returns the paths of a tool's programs.
func (f *Finder) Find(name Name) (Binaries, error) {
	spec := toolSpecs[name]
	backup, err := f.FindBinary(spec.backup...)
	if err != nil {
		return Binaries{}, err
	}
	extract, err := f.FindBinary(spec.extract...)
	return Binaries{Backup: backup, Extract: extract}, err
}

// FindBinary returns the path of the first executable that has one of the names.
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

// FindCompatible is like Find, but also checks that the tool can back up a server of this flavor and version. The tool
// must be of the same release series, because the file formats may differ between series.
func (f *Finder) FindCompatible(ctx context.Context, name Name, flavor string, serverVersion int) (Binaries, error) {
	spec := toolSpecs[name]
	if flavor != spec.flavor {
		return Binaries{}, fmt.Errorf("%s requires %s, but the server is %s",
			name, series.Engine(spec.flavor), cmp.Or(flavor, "unknown"))
	}
	if reason := series.UnsupportedReason(flavor, serverVersion); reason != "" {
		return Binaries{}, errors.New(reason)
	}

	binaries, err := f.Find(name)
	if err != nil {
		return Binaries{}, err
	}

	toolVersion, err := f.versionOf(ctx, binaries.Backup)
	switch {
	case err != nil:
		return binaries, err
	case toolVersion/100 != serverVersion/100:
		return binaries, fmt.Errorf("the installed %s is version %s, but the server is version %s",
			name, series.Format(toolVersion/100), series.Format(serverVersion/100))
	case name == Xtrabackup && toolVersion < oldestXtrabackup:
		return binaries, fmt.Errorf("the installed xtrabackup is version 8.0.%d, which refuses newer servers: upgrade it to 8.0.%d or later",
			toolVersion%100, oldestXtrabackup%100)
	}
	return binaries, nil
}

// oldestXtrabackup is the first release that backs up later patch releases of its series. Every supported server is
// newer than it.
const oldestXtrabackup = 80034

// firstKeepingEncryption lists, by release series, the first mariadb-backup whose --prepare step does not write the pages
// of encrypted tables in plain text (MDEV-33334). Other series before 11.4 were never fixed.
var firstKeepingEncryption = map[int]int{1006: 100618, 1011: 101108, 1100: 110006, 1101: 110105, 1102: 110204, 1104: 110402}

// CheckKeepsEncryption returns an error unless the backup tool in binaries can prepare a clone of encrypted data.
func (f *Finder) CheckKeepsEncryption(ctx context.Context, name Name, binaries Binaries) error {
	if name != Mariabackup {
		return fmt.Errorf("resilver does not use %s for encrypted data", name)
	}
	version, err := f.versionOf(ctx, binaries.Backup)
	if err != nil {
		return err
	}

	if first := cmp.Or(firstKeepingEncryption[version/100], 110402); version < first {
		return fmt.Errorf("the installed %s would write encrypted tables in plain text: upgrade MariaDB to %s.%d or later",
			name, series.Format(first/100), first%100)
	}
	return nil
}

// cachedVersion is a program's version, which is valid while the file keeps this size and modification time.
type cachedVersion struct {
	size    int64
	modTime time.Time
	number  int
}

// versionOf returns a program's version as one number, such as 101118 for 10.11.18. The result is cached until the
// file changes.
func (f *Finder) versionOf(ctx context.Context, program string) (int, error) {
	info, err := os.Stat(program)
	if err != nil {
		return 0, fmt.Errorf("get the backup tool's version: %w", err)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	cached := f.versions[program]
	if cached.number > 0 && cached.size == info.Size() && cached.modTime.Equal(info.ModTime()) {
		return cached.number, nil
	}

	number, err := queryVersion(ctx, program)
	if err != nil {
		return 0, fmt.Errorf("ask %s for its version: %w", program, err)
	}

	if f.versions == nil {
		f.versions = map[string]cachedVersion{}
	}
	f.versions[program] = cachedVersion{size: info.Size(), modTime: info.ModTime(), number: number}
	return number, nil
}

const versionTimeout = 20 * time.Second

// versionPattern matches the --version output of both tools, such as "based on MariaDB server 10.11.18-MariaDB" and
// "version 8.4.0-3 based on MySQL server 8.4.0".
var versionPattern = regexp.MustCompile(`based on (?:MariaDB|MySQL) server (\d{1,2})\.(\d{1,2})(?:\.(\d{1,2}))?\b`)

// queryVersion runs a backup tool with --version. It returns the MySQL or MariaDB version that the tool is based on as
// one number, such as 101118 for 10.11.18.
func queryVersion(ctx context.Context, program string) (int, error) {
	// Both tools print it to standard error, but a wrapper script may redirect that.
	stdout := &stderrBuffer{}
	command := Command{
		Argv:   []string{program, "--version"},
		UID:    uint32(os.Geteuid()),
		GID:    uint32(os.Getegid()),
		Stdout: stdout,
	}
	process, err := command.run(ctx, versionTimeout)
	if err != nil {
		return 0, err
	}

	output := stdout.tailText() + "\n" + process.stderr.tailText()
	match := versionPattern.FindStringSubmatch(output)
	if match == nil {
		return 0, fmt.Errorf("unexpected output: %.80q", strings.TrimSpace(output))
	}

	number := 0
	for _, part := range match[1:] {
		n, _ := strconv.Atoi("0" + part) // the patch level may be empty
		number = number*100 + n
	}
	return number, nil
}
