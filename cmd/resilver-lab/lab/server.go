package lab

import (
	"bytes"
	"context"
	_ "embed" // the script that fetches a server
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/series"
	"resilver/watchdog/series/seriestest"
)

//go:embed get-server.sh
var fetchScript []byte

// fetchTimeout limits the download of a server.
const fetchTimeout = 15 * time.Minute

// Server describes the binaries of a database server on this machine. They are either installed, or unpacked from
// Debian's packages.
type Server struct {
	Engine  string // MySQL or MariaDB
	Version string // for example 9.7.4
	Mysqld  string // the path of the server, or of its wrapper script if it is unpacked
	Client  string // the path of the command-line client
	Root    string // the root of the unpacked packages; empty for an installed server

	engine   *engine
	cacheDir string // holds the template datadirs
}

// FindOrDownloadServer returns the binaries of an engine. It prefers a server on the PATH. Otherwise it uses an unpacked one in
// .servers, which it downloads if necessary, writing the progress to out. wantSeries is a release series such as 11.8,
// or "" for any. Concurrent calls are safe, even from different processes.
func FindOrDownloadServer(ctx context.Context, engineName, wantSeries string, out io.Writer) (*Server, error) {
	engine, err := engineNamed(engineName)
	if err != nil {
		return nil, err
	}
	dirs, err := currentUserDirs()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dirs.servers, 0o755); err != nil {
		return nil, fmt.Errorf("create the server directory: %w", err)
	}

	if installed, ok := findInstalledServer(ctx, engine, dirs.servers); ok && installed.isInSeries(wantSeries) {
		return installed, nil
	}

	if wantSeries != "" && engine.debianSuites[wantSeries] == "" {
		available := strings.Join(slices.Sorted(maps.Keys(engine.debianSuites)), " and ")
		return nil, fmt.Errorf("%s %s is not available: Debian provides %s; to use another series, put these binaries on the PATH: %s",
			engine.title, wantSeries, available, strings.Join(engine.programs, ", "))
	}
	if err := dirs.linkServersIntoRepository(); err != nil {
		return nil, err
	}

	// The engine's default server is used if any series will do, or if it happens to be of the wanted one.
	server := describeUnpackedServer(engine, dirs.servers, engine.name)
	if wantSeries != "" {
		if server.loadVersion(ctx) == nil && server.isInSeries(wantSeries) {
			return server, nil
		}
		server = describeUnpackedServer(engine, dirs.servers, engine.name+"-"+wantSeries)
	}
	return ensureUnpacked(ctx, server, wantSeries, out)
}

// isInSeries reports whether the server's version belongs to a release series. Every version matches "".
func (s *Server) isInSeries(wantSeries string) bool {
	return wantSeries == "" || strings.HasPrefix(s.Version, wantSeries+".")
}

// findInstalledServer returns the engine's server if all of its programs are on the PATH. It rejects a server that has
// the same name but is of the other engine, and one that resilver does not support.
func findInstalledServer(ctx context.Context, e *engine, cacheDir string) (*Server, bool) {
	var paths []string
	for _, program := range e.programs {
		path, err := exec.LookPath(program)
		if err != nil {
			return nil, false
		}
		paths = append(paths, path)
	}

	version, err := readVersion(ctx, e, paths[0])
	if err != nil {
		return nil, false
	}
	return &Server{
		Engine:   e.name,
		Version:  version,
		Mysqld:   paths[0],
		Client:   paths[1],
		engine:   e,
		cacheDir: cacheDir,
	}, true
}

// describeUnpackedServer returns the paths of a server in a subdirectory of the cache. The files need not exist yet.
func describeUnpackedServer(e *engine, cacheDir, subdir string) *Server {
	s := &Server{
		Engine:   e.name,
		Root:     filepath.Join(cacheDir, subdir, "root"),
		engine:   e,
		cacheDir: cacheDir,
	}
	s.Mysqld = s.programPath(e.programs[0])
	s.Client = s.programPath(e.programs[1])
	return s
}

// loadVersion runs the server binary to set s.Version. That fails for an unpacked tree that has been moved, because its
// wrapper scripts contain absolute paths.
func (s *Server) loadVersion(ctx context.Context) (err error) {
	s.Version, err = readVersion(ctx, s.engine, s.Mysqld)
	return err
}

// ensureUnpacked downloads and unpacks the server unless its binary already runs. It returns s with its version set.
func ensureUnpacked(ctx context.Context, s *Server, wantSeries string, out io.Writer) (*Server, error) {
	dir := filepath.Dir(s.Root)
	suite := s.engine.debianSuites[wantSeries]

	err := withLock(ctx, dir+".lock", func() error {
		if s.loadVersion(ctx) == nil {
			return nil
		}

		if err := downloadServer(ctx, s.engine, dir, suite, out); err != nil {
			return err
		}
		if err := s.loadVersion(ctx); err != nil {
			return err
		}
		if !s.isInSeries(wantSeries) {
			return fmt.Errorf("the Debian suite %s now provides %s, not %s", suite, s.Version, wantSeries)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("get a %s server: %w", s.engine.title, err)
	}
	return s, nil
}

// programPath returns the path of one of the server's programs. For an installed server it returns the bare name, to be
// found on the PATH.
func (s *Server) programPath(name string) string {
	if s.Root == "" {
		return name
	}
	return filepath.Join(filepath.Dir(s.Root), "bin", name)
}

// downloadServer runs get-server.sh to unpack an engine's packages from a Debian suite into dir. If suite is empty, the
// script chooses one.
func downloadServer(ctx context.Context, e *engine, dir, suite string, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	script := dir + ".get"
	if err := os.WriteFile(script, fetchScript, 0o755); err != nil {
		return fmt.Errorf("write the download script: %w", err)
	}
	defer os.Remove(script)

	args := []string{e.name, dir}
	if suite != "" {
		args = append(args, suite)
	}
	var stderr bytes.Buffer
	cmd := newCommand(ctx, script, args...)
	cmd.Stdout = out
	cmd.Stderr = &stderr
	err := cmd.Run()
	if err == nil {
		return nil
	}

	if message := lastLines(stderr.String(), 1); message != "" {
		err = errors.New(message)
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	// A script that was killed could not remove its work directory.
	return errors.Join(fmt.Errorf("download to %s: %w", dir, err), os.RemoveAll(dir+".new"))
}

var versionPattern = regexp.MustCompile(`Ver (\d+\.\d+\.\d+)(-MariaDB)?`)

// readVersion runs a server binary to get its version. It returns an error if the binary is of the other engine, or if
// resilver does not support that version.
func readVersion(ctx context.Context, e *engine, program string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	text, err := newCommand(ctx, program, "--no-defaults", "--version").Output()
	if err != nil {
		return "", fmt.Errorf("ask %s for its version: %w", program, err)
	}

	match := versionPattern.FindStringSubmatch(string(text))
	isMariaDB := match != nil && match[2] != ""
	if match == nil || isMariaDB != (e.name == MariaDB) {
		return "", fmt.Errorf("%s is not %s: %s", program, e.title, strings.TrimSpace(string(text)))
	}

	version := match[1]
	if reason := series.UnsupportedReason(e.name, seriestest.ParseVersion(version)); reason != "" {
		return "", fmt.Errorf("%s is %s %s: %s", program, e.title, version, reason)
	}
	return version, nil
}

// String names the engine and its version, for a test's output.
func (s *Server) String() string {
	origin := "installed"
	if s.Root != "" {
		origin = "unpacked"
	}
	return fmt.Sprintf("%s %s (%s)", s.Engine, s.Version, origin)
}
