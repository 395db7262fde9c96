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

// fetchDeadline bounds the download of a server.
const fetchDeadline = 15 * time.Minute

// Server is a database engine on this machine, installed or unpacked.
type Server struct {
	Engine  string // mysql | mariadb
	Version string // as 9.7.4
	Mysqld  string // the program, or the wrapper of an unpacked one
	Client  string // the command-line client
	Root    string // of an unpacked tree; empty for an installed server
	engine  *engine
	cache   string // where templates are kept
}

// Servers returns a server of that engine: the one on the PATH where there is
// one, or else the unpacked one in the repository's .servers, fetched where it
// is missing. A series, as 11.8, says which it must be; empty: any. Any number
// of callers may ask at once. Progress of a download goes to out.
func Servers(ctx context.Context, name, of string, out io.Writer) (*Server, error) {
	engine, err := engineOf(name)
	if err != nil {
		return nil, err
	}
	p, err := ownDirs()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(p.servers, 0o755); err != nil {
		return nil, fmt.Errorf("create the server directory: %w", err)
	}
	if s, ok := installed(ctx, engine, p.servers); ok && s.in(of) {
		return s, nil
	}
	if of != "" && engine.suites[of] == "" {
		return nil, fmt.Errorf("%s %s is not available: Debian provides %s; to use another series, put these binaries on the PATH: %s", engine.title, of,
			strings.Join(slices.Sorted(maps.Keys(engine.suites)), " and "), strings.Join(engine.programs, ", "))
	}
	if err := p.link(); err != nil {
		return nil, err
	}
	if s := unpackedIn(engine, p.servers, engine.name); of != "" && s.askVersion(ctx) == nil && s.in(of) {
		return s, nil
	}
	dir := engine.name
	if of != "" {
		dir += "-" + of
	}
	return unpacked(ctx, unpackedIn(engine, p.servers, dir), of, out)
}

// in says whether the server is of a series; empty: of any.
func (s *Server) in(of string) bool {
	return of == "" || strings.HasPrefix(s.Version, of+".")
}

// installed looks for all programs of an engine on the PATH; another engine's
// of the same name are none.
func installed(ctx context.Context, e *engine, cache string) (*Server, bool) {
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
	return &Server{Engine: e.name, Version: version, Mysqld: paths[0], Client: paths[1], engine: e, cache: cache}, true
}

// unpackedIn is the server in a folder of the cache, there or not.
func unpackedIn(e *engine, cache, folder string) *Server {
	s := &Server{Engine: e.name, Root: filepath.Join(cache, folder, "root"), engine: e, cache: cache}
	s.Mysqld, s.Client = s.program(e.programs[0]), s.program(e.programs[1])
	return s
}

// askVersion learns the server's version from itself. A tree that was moved no
// longer answers: its wrappers hold absolute paths.
func (s *Server) askVersion(ctx context.Context) (err error) {
	s.Version, err = readVersion(ctx, s.engine, s.Mysqld)
	return err
}

// unpacked fetches the server where it does not answer.
func unpacked(ctx context.Context, s *Server, of string, out io.Writer) (*Server, error) {
	dir, suite := filepath.Dir(s.Root), s.engine.suites[of]
	err := withLock(ctx, dir+".lock", func() error {
		if s.askVersion(ctx) == nil {
			return nil
		}
		if err := fetch(ctx, s.engine, dir, suite, out); err != nil {
			return err
		}
		if err := s.askVersion(ctx); err != nil {
			return err
		}
		if !s.in(of) {
			return fmt.Errorf("the Debian suite %s now provides %s, not %s", suite, s.Version, of)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("get a %s server: %w", s.engine.title, err)
	}
	return s, nil
}

// program is one of the server's programs: a path, or a name for the PATH.
func (s *Server) program(name string) string {
	if s.Root == "" {
		return name
	}
	return filepath.Join(filepath.Dir(s.Root), "bin", name)
}

// fetch unpacks an engine's packages into dir; without a suite of Debian those
// that the script chooses.
func fetch(ctx context.Context, e *engine, dir, suite string, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, fetchDeadline)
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
	cmd := command(ctx, script, args...)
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

var versionText = regexp.MustCompile(`Ver (\d+\.\d+\.\d+)(-MariaDB)?`)

// readVersion asks a server program for its version and refuses one that is of
// another engine, or that resilver would refuse.
func readVersion(ctx context.Context, e *engine, program string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	text, err := command(ctx, program, "--no-defaults", "--version").Output()
	if err != nil {
		return "", fmt.Errorf("ask %s for its version: %w", program, err)
	}
	m := versionText.FindStringSubmatch(string(text))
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
