// Package storetest starts real stores: an S3 server, versitygw, on loopback, a proxy that adds faults to it, and a mount
// that can hang. Only tests and benchmarks import it.
//
// The first use builds the server, which takes about three CPU minutes; `make versitygw` does that in advance.
package storetest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/renameio/v2"

	"resilver/config"
	"resilver/watchdog/sys/testport"
	"resilver/watchdog/sys/testtier"
)

// Bucket is the bucket that a Server has.
const Bucket = "backups"

// Options configures a Server.
type Options struct {
	Dir       string // holds the objects; empty: a temporary directory
	Cert, Key string // PEM files for TLS; empty: plain HTTP
	// Versioning lets buckets have versions and Object Lock.
	Versioning bool
	// Users are accounts that may do only what a bucket's policy allows. They share the root account's secret key.
	Users []string
}

// Server is a running versitygw.
type Server struct {
	Address       string // 127.0.0.1:PORT
	AccessKeyID   string
	SecretKey     string
	SecretKeyFile string

	t       testing.TB // nil after Launch
	proxies []func()   // stop them
	opts    Options
	stop    func()
	// metadata replaces extended attributes, in which ext4 has room for only about 750 parts of an object.
	metadata string
	work     string
}

// binary builds the server unless it is in Go's cache, and returns its path.
var binary = sync.OnceValues(func() (string, error) {
	goMod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", err
	}
	var stderr bytes.Buffer
	build := exec.Command("go", "tool", "-modfile=.tools/versitygw.mod", "-n", "versitygw")
	build.Dir, build.Env, build.Stderr = filepath.Dir(string(goMod)), append(os.Environ(), "CGO_ENABLED=0", "GOFLAGS="), &stderr
	path, err := build.Output()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, &stderr)
	}
	return strings.TrimSpace(string(path)), nil
})

// Start starts a server with an empty bucket, and stops it at the end of the test. Under `go test -short`, it skips the
// test instead, because the first build of the server takes minutes.
func Start(t testing.TB, opts Options) *Server {
	t.Helper()
	testtier.Integration(t)
	s, err := Launch(t.TempDir(), opts)
	if err != nil {
		t.Fatal(err)
	}
	s.t = t
	t.Cleanup(s.Close)
	return s
}

// Launch is Start outside a test. The server keeps its files in the empty directory work, and runs until Close.
func Launch(work string, opts Options) (*Server, error) {
	port, err := testport.Reserve()
	if err != nil {
		return nil, err
	}
	opts.Dir = cmp.Or(opts.Dir, work+"/objects")
	s := &Server{Address: fmt.Sprint("127.0.0.1:", port), AccessKeyID: "resilver", SecretKey: rand.Text(), SecretKeyFile: work + "/s3.key",
		opts: opts, stop: func() {}, metadata: work + "/metadata", work: work}
	err = errors.Join(renameio.WriteFile(s.SecretKeyFile, []byte(s.SecretKey+"\n"), 0o600), os.MkdirAll(s.Path(""), 0o700), os.Mkdir(s.metadata, 0o700),
		os.Mkdir(work+"/versions", 0o700), s.writeUsers())
	if err != nil {
		return nil, err
	}
	return s, s.start()
}

// Close stops the server and its proxies.
func (s *Server) Close() {
	for _, stop := range s.proxies {
		stop()
	}
	s.Stop()
}

// Config returns the configuration of the store under prefix in the bucket.
func (s *Server) Config(prefix string) config.Backup {
	scheme := "http://"
	if s.opts.Cert != "" {
		scheme = "https://"
	}
	cfg := config.Default().Backup
	cfg.Store = strings.TrimSuffix("s3://"+Bucket+"/"+prefix, "/")
	cfg.S3 = config.S3{Endpoint: scheme + s.Address, AccessKeyID: s.AccessKeyID, SecretAccessKeyFile: s.SecretKeyFile}
	return cfg
}

// Path returns the file or directory in which the server keeps key, so that a test can inspect or damage it.
func (s *Server) Path(key string) string { return filepath.Join(s.opts.Dir, Bucket, key) }

// Stop kills the server. Its port stays reserved.
func (s *Server) Stop() { s.stop() }

// Restart starts the server again on the same port and objects, and waits until it accepts connections.
func (s *Server) Restart() {
	s.t.Helper()
	s.Stop()
	if err := s.start(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *Server) start() error {
	path, err := binary()
	if err != nil {
		return fmt.Errorf("build versitygw: %w", err)
	}

	var output bytes.Buffer
	server := exec.Command(path, "--port", s.Address, "--quiet", "--keep-alive", "posix", "--sidecar", s.metadata, s.opts.Dir)
	server.Env = []string{"ROOT_ACCESS_KEY=" + s.AccessKeyID, "ROOT_SECRET_KEY=" + s.SecretKey, "VGW_CERT=" + s.opts.Cert, "VGW_KEY=" + s.opts.Key}
	if s.opts.Versioning {
		server.Env = append(server.Env, "VGW_VERSIONING_DIR="+s.work+"/versions")
	}
	if len(s.opts.Users) > 0 {
		server.Env = append(server.Env, "VGW_IAM_DIR="+s.work+"/iam")
	}
	server.Stdout, server.Stderr = &output, &output
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}

	running, cancel := context.WithTimeout(context.Background(), time.Minute)
	started, exited := make(chan error), make(chan struct{})
	go func() {
		defer close(exited)
		defer cancel()
		runtime.LockOSThread() // Pdeathsig fires when the forking thread exits, and other tests destroy unlocked ones
		err := server.Start()
		if started <- err; err == nil {
			_ = server.Wait()
		}
	}()
	if err := <-started; err != nil {
		return err
	}
	s.stop = func() {
		_ = server.Process.Kill()
		<-exited
		if s.t != nil && s.t.Failed() {
			s.t.Logf("versitygw: %s", &output)
		}
	}

	for ; running.Err() == nil; time.Sleep(20 * time.Millisecond) {
		if conn, err := new(net.Dialer).DialContext(running, "tcp", s.Address); err == nil {
			_ = conn.Close()
			return nil
		}
	}
	s.Stop()
	return fmt.Errorf("versitygw did not start: %s", &output)
}
