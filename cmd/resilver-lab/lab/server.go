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

// Server is a database engine on this machine, installed or unpacked.
type Server struct {
	Engine   string // mysql | mariadb
	Version  string // as 9.7.4
	Mysqld   string // the program, or the wrapper of an unpacked one
	Client   string // the command-line client
	Root     string // of an unpacked tree; empty for an installed server
	engine   *engine
	cacheDir string // where templates are kept
}

// Servers returns a server of that engine: the one on the PATH where there is
// one, or else the unpacked one in the repository's .servers, fetched where it
// is missing. A series, as 11.8, says which it must be; empty: any. Any number
// of callers may ask at once. Progress of a download goes to out.
func Servers(ctx context.Context, name, of string, out io.Writer) (*Server, error) {
	engine, err := engineNamed(name)
	if err != nil {
		return nil, err
	}
	p, err := currentUserDirs()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(p.servers, 0o755); err != nil {
		return nil, fmt.Errorf("create the server directory: %w", err)
	}
	if s, ok := findInstalledServer(ctx, engine, p.servers); ok && s.isInSeries(of) {
		return s, nil
	}
	if of != "" && engine.debianSuites[of] == "" {
		return nil, fmt.Errorf("%s %s is not available: Debian provides %s; to use another series, put these binaries on the PATH: %s", engine.title, of,
			strings.Join(slices.Sorted(maps.Keys(engine.debianSuites)), " and "), strings.Join(engine.programs, ", "))
	}
	if err := p.linkServersIntoRepository(); err != nil {
		return nil, err
	}
	if s := describeUnpackedServer(engine, p.servers, engine.name); of != "" && s.loadVersion(ctx) == nil && s.isInSeries(of) {
		return s, nil
	}
	dir := engine.name
	if of != "" {
		dir += "-" + of
	}
	return ensureUnpacked(ctx, describeUnpackedServer(engine, p.servers, dir), of, out)
}

// isInSeries says whether the server is of a series; empty: of any.
func (s *Server) isInSeries(of string) bool {
	return of == "" || strings.HasPrefix(s.Version, of+".")
}

// findInstalledServer looks for all programs of an engine on the PATH; another engine's
// of the same name are none.
func findInstalledServer(ctx context.Context, e *engine, cache string) (*Server, bool) {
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
	return &Server{Engine: e.name, Version: version, Mysqld: paths[0], Client: paths[1], engine: e, cacheDir: cache}, true
}

// describeUnpackedServer is the server in a folder of the cache, there or not.
func describeUnpackedServer(e *engine, cache, folder string) *Server {
	s := &Server{Engine: e.name, Root: filepath.Join(cache, folder, "root"), engine: e, cacheDir: cache}
	s.Mysqld, s.Client = s.programPath(e.programs[0]), s.programPath(e.programs[1])
	return s
}

// loadVersion runs the server binary to set s.Version. That fails for an unpacked tree that has been moved, because its
// wrapper scripts contain absolute paths.
func (s *Server) loadVersion(ctx context.Context) (err error) {
	s.Version, err = readVersion(ctx, s.engine, s.Mysqld)
	return err
}

// ensureUnpacked fetches the server where it does not answer.
func ensureUnpacked(ctx context.Context, s *Server, of string, out io.Writer) (*Server, error) {
	dir, suite := filepath.Dir(s.Root), s.engine.debianSuites[of]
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
		if !s.isInSeries(of) {
			return fmt.Errorf("the Debian suite %s now provides %s, not %s", suite, s.Version, of)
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

// downloadServer unpacks an engine's packages into dir; without a suite of Debian those
// that the script chooses.
func downloadServer(ctx context.Context, e *engine, dir, suite string, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	script := dir + ".get"
	if err := os.WriteFile(script, fetchScript, 0o755); err != nil {
		return fmt.Errorf("write the download script: %w", err)
	}
	defer os.Remove(script)
	var why bytes.Buffer
	args := []string{e.name, dir}
	if suite != "" {
		args = append(args, suite)
	}
	cmd := newCommand(ctx, script, args...)
	cmd.Stdout, cmd.Stderr = out, &why
	err := cmd.Run()
	if err == nil {
		return nil
	}
	if text := lastLines(why.String(), 1); text != "" {
		err = errors.New(text)
	}
	if ctx.Err() != nil { // the script was killed and could not clean up
		err = context.Cause(ctx)
	}
	return errors.Join(fmt.Errorf("download to %s: %w", dir, err), os.RemoveAll(dir+".new"))
}

var versionPattern = regexp.MustCompile(`Ver (\d+\.\d+\.\d+)(-MariaDB)?`)

// readVersion asks a server program for its version and refuses one that is of
// another engine, or that resilver would refuse.
func readVersion(ctx context.Context, e *engine, program string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	text, err := newCommand(ctx, program, "--no-defaults", "--version").Output()
	if err != nil {
		return "", fmt.Errorf("ask %s for its version: %w", program, err)
	}
	m := versionPattern.FindStringSubmatch(string(text))
	if m == nil || (m[2] != "") != (e.name == MariaDB) {
		return "", fmt.Errorf("%s is not %s: %s", program, e.title, strings.TrimSpace(string(text)))
	}
	if why := series.UnsupportedReason(e.name, seriestest.Number(m[1])); why != "" {
		return "", fmt.Errorf("%s is %s %s: %s", program, e.title, m[1], why)
	}
	return m[1], nil
}

// String names the engine and its version, for a test's output.
func (s *Server) String() string {
	where := "installed"
	if s.Root != "" {
		where = "unpacked"
	}
	return fmt.Sprintf("%s %s (%s)", s.Engine, s.Version, where)
}
