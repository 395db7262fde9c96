package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/stall"
)

const (
	readyInterval = 50 * time.Millisecond
	systemPath    = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)

// Server is a running temporary mysqld. It dies with this process.
type Server struct {
	launchSpec
	child  *proc.Child
	output *tailBuffer // standard output and error

	// These fields may be read only after the process has exited.
	exitErr  error
	finalLog string // the end of the log
}

// launchSpec describes how to start a temporary mysqld.
type launchSpec struct {
	role         string // the server's purpose, such as roleTestStart
	work         *workDir
	argv         []string
	stallTimeout time.Duration // how long startup or shutdown may make no progress
	logger       *slog.Logger
	afterExit    func() // cleans up after the process has exited; may be nil
	bindMounts   []BindMount
	loadsKeys    bool // the server may load the live server's keyring, which it must not change
}

// startProcess starts a temporary mysqld, and does not wait until it accepts connections. The caller must stop it.
func startProcess(spec launchSpec) (*Server, error) {
	s := &Server{launchSpec: spec, output: &tailBuffer{}}

	cmd := exec.Command(spec.argv[0], spec.argv[1:]...)
	cmd.Dir = "/"
	cmd.Env = []string{
		"PATH=" + systemPath,
		"LC_ALL=C",
		"TMPDIR=" + spec.work.paths.tmpDir(),
	}
	if zone := spec.work.timeZone; zone != "" {
		cmd.Env = append(cmd.Env, "TZ="+zone)
	}
	cmd.Stdout, cmd.Stderr = s.output, s.output
	cmd.WaitDelay = proc.PipeGrace

	child, err := proc.Start(cmd, proc.ChildOptions{
		Credential:    spec.work.commandLine.credential(),
		PrepareThread: s.isolateThread,
		OnStart:       s.work.writeProcessRecord,
		OnExit:        s.onExit,
	})
	if err != nil {
		if cmd.Process == nil {
			s.cleanUp() // if a process was started, onExit cleans up
		}
		return nil, fmt.Errorf("start the temporary mysqld (%s): %w", spec.role, err)
	}
	s.child = child

	spec.logger.Info("temporary mysqld started", "server", spec.role, "pid", s.child.PID, "confined", CheckLandlock() == nil)
	if err := CheckLandlock(); err != nil {
		spec.logger.Warn("the temporary mysqld runs without a kernel sandbox", "error", err)
	}
	return s, nil
}

// onExit records the exit status and the end of the log of a mysqld that has exited, and cleans up after it.
func (s *Server) onExit(err error) {
	s.exitErr = err
	s.finalLog = s.readLogTail()
	s.work.removeProcessRecord()
	s.cleanUp()
}

// cleanUp closes the work directory, and calls the afterExit hook if there is one.
func (s *Server) cleanUp() {
	s.work.close()
	if s.afterExit != nil {
		s.afterExit()
	}
}

// isolateThread keeps the calling thread, and the server that it starts, from writing outside the bind mounts and the
// server's own directories. It uses a mount namespace, Landlock or both.
func (s *Server) isolateThread() error {
	writableDirs := s.work.writableDirs()

	// The donor decides where CLONE writes, so mysqld options cannot restrict the server that receives a CLONE
	// (roleScratch). Neither can they protect a keyring, or rule out every path in a replayed statement. Without Landlock,
	// such servers get a mount namespace instead.
	needsKernel := s.role == roleScratch || s.role == roleReplay || s.loadsKeys
	needsNamespace := len(s.bindMounts) > 0 || needsKernel && CheckLandlock() != nil && CheckBindMount() == nil
	if needsNamespace {
		if err := enterMountNamespace(s.bindMounts, writableDirs); err != nil {
			return err
		}
	}

	if CheckLandlock() != nil {
		return nil // safe, because the start has passed CheckIsolation, CheckScratchIsolation or CheckKeyringIsolation
	}
	for _, mount := range s.bindMounts {
		writableDirs = append(writableDirs, mount.Target)
	}
	return restrictWrites(writableDirs)
}

// watchForStall returns a context that is cancelled if the server makes no progress. activity names the work in the
// error.
func (s *Server) watchForStall(ctx context.Context, activity string) (_ context.Context, stop func()) {
	return stall.Watch(ctx, stall.Options{Activity: activity, PID: stall.Process(s.child.PID), Timeout: s.stallTimeout})
}

// waitUntilReady waits until the server accepts connections on its socket. That may take hours, because crash recovery
// comes first. It fails if the server exits. If the startup stalls or ctx is cancelled, it kills the server and fails
// too.
func (s *Server) waitUntilReady(ctx context.Context) error {
	ctx, stop := s.watchForStall(ctx, "startup and recovery")
	defer stop()

	tick := time.NewTicker(readyInterval)
	defer tick.Stop()
	for {
		select {
		case <-s.child.Done:
			return s.exitError("boot")
		case <-ctx.Done():
			err := s.newError("boot", context.Cause(ctx))
			return errors.Join(err, s.Kill())
		case <-tick.C:
			if ProbeSocket(ctx, s.work.paths.Socket) {
				return nil
			}
		}
	}
}

// ProbeSocket reports whether a mysqld accepts connections on a Unix socket. Such a server sends a handshake packet.
func ProbeSocket(ctx context.Context, socket string) bool {
	ctx, cancel := context.WithTimeout(ctx, greetingTimeout)
	defer cancel()

	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", socket)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	deadline, _ := ctx.Deadline()
	_ = conn.SetReadDeadline(deadline)

	// The packet has a 4-byte header, followed by the protocol version.
	const protocolVersion = 10
	var packet [5]byte
	_, err = io.ReadFull(conn, packet[:])
	return err == nil && packet[4] == protocolVersion
}

// Socket returns the path of the server's Unix socket.
func (s *Server) Socket() string { return s.work.paths.Socket }

// Done returns a channel that is closed once the process has exited.
func (s *Server) Done() <-chan struct{} { return s.child.Done }

// Wait waits until the process has exited. It returns a [ServerError] unless the exit status is 0.
func (s *Server) Wait() error {
	<-s.child.Done
	if s.exitErr != nil {
		return s.exitError("run")
	}
	return nil
}

// whileRunning calls fn with a context that is cancelled if the server exits. If the server has exited when fn returns,
// the result is an error about that exit instead of fn's result.
func (s *Server) whileRunning(ctx context.Context, fn func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)

	watcher.Go(func() {
		select {
		case <-ctx.Done():
		case <-s.child.Done:
			cancel(s.exitError("run"))
		}
	})

	err := fn(ctx)
	select {
	case <-s.child.Done:
		return s.exitError("run")
	default:
		return err
	}
}

// Shutdown stops the server cleanly. If the shutdown stalls or ctx is cancelled, it kills the server and returns an
// error. An exit status other than 0 is an error too.
func (s *Server) Shutdown(ctx context.Context) error {
	ctx, stop := s.watchForStall(ctx, "shutdown")
	defer stop()

	s.child.Signal(syscall.SIGTERM)
	select {
	case <-s.child.Done:
	case <-ctx.Done():
		return errors.Join(s.newError("shut down", context.Cause(ctx)), s.Kill())
	}
	if s.exitErr != nil {
		return s.exitError("shut down")
	}
	return nil
}

// Kill kills the server, and waits until it has exited. It may be called at any time, and more than once.
func (s *Server) Kill() error {
	if err := s.child.Kill(); err != nil {
		return fmt.Errorf("kill the temporary mysqld (%s): %w", s.role, err)
	}
	return nil
}

// startAndWait starts a temporary mysqld, and waits until it accepts connections.
func startAndWait(ctx context.Context, spec launchSpec) (*Server, error) {
	server, err := startProcess(spec)
	if err != nil {
		return nil, err
	}
	if err := server.waitUntilReady(ctx); err != nil {
		return nil, err
	}
	return server, nil
}

// runUntilExit starts a mysqld that performs one task and exits, and waits until it has exited. The caller must check
// the exit status. If the server stalls or ctx is cancelled, the server is killed, and action names the task in the
// error.
func runUntilExit(ctx context.Context, spec launchSpec, action string) (*Server, error) {
	server, err := startProcess(spec)
	if err != nil {
		return nil, err
	}
	ctx, stop := server.watchForStall(ctx, "startup and recovery")
	defer stop()

	select {
	case <-server.Done():
		return server, nil
	case <-ctx.Done():
		return nil, errors.Join(server.newError(action, context.Cause(ctx)), server.Kill())
	}
}
