package sandbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/stall"
)

const readyInterval = 50 * time.Millisecond

// Server is a running private mysqld. It dies with this process.
type Server struct {
	launchSpec
	child  *proc.Child
	output *tailBuffer

	exitErr  error  // how it ended; read after it is gone
	finalLog string // the end of its log; read after it is gone
}

// launchSpec is what a private server is started with.
type launchSpec struct {
	role         string
	work         *workDir
	argv         []string
	stallTimeout time.Duration // without progress, while it starts or shuts down
	logger       *slog.Logger
	afterExit    func() // what is to be cleaned up once it is gone, may be nil
	bindMounts   []BindMount
}

// startProcess starts a private mysqld and returns once the process exists. The caller
// ends it.
func startProcess(l launchSpec) (*Server, error) {
	s := &Server{launchSpec: l, output: &tailBuffer{}}
	cmd := exec.Command(l.argv[0], l.argv[1:]...)
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C", "TMPDIR=" + l.work.paths.tmpDir()}
	cmd.Stdout, cmd.Stderr = s.output, s.output
	cmd.WaitDelay = proc.PipeGrace

	child, err := proc.Start(cmd, proc.ChildOptions{
		Credential:    l.work.commandLine.credential(),
		PrepareThread: s.isolateThread,
		OnStart:       s.work.writeProcessRecord,
		OnExit:        s.onExit,
	})
	if err != nil {
		if cmd.Process == nil {
			s.cleanUp() // otherwise onExit does
		}
		return nil, fmt.Errorf("start the temporary mysqld (%s): %w", l.role, err)
	}
	s.child = child

	l.logger.Info("temporary mysqld started", "server", l.role, "pid", s.child.PID, "confined", CheckConfined() == nil)
	if err := CheckConfined(); err != nil {
		l.logger.Warn("the temporary mysqld runs without a kernel sandbox", "error", err)
	}
	return s, nil
}

func (s *Server) onExit(err error) {
	s.exitErr = err
	s.finalLog = s.readLogTail()
	s.work.removeProcessRecord()
	s.cleanUp()
}

func (s *Server) cleanUp() {
	s.work.close()
	if s.afterExit != nil {
		s.afterExit()
	}
}

// isolateThread keeps the calling thread, and the server that it starts, from writing
// elsewhere than to covers and the writable directories.
func (s *Server) isolateThread() error {
	writable := s.work.writableDirs()
	// What a scratch server writes where is up to the donor, and to none of its options.
	if len(s.bindMounts) > 0 || s.role == roleScratch && CheckConfined() != nil && CheckBindMount() == nil {
		if err := enterMountNamespace(s.bindMounts, writable); err != nil {
			return err
		}
	}
	if CheckConfined() != nil {
		return nil // Seal and CheckScratch have refused what options cannot keep away
	}
	for _, c := range s.bindMounts {
		writable = append(writable, c.Target)
	}
	return restrictWrites(writable)
}

// watchForStall returns a context that ends if the server stalls in the activity.
func (s *Server) watchForStall(ctx context.Context, activity string) (_ context.Context, stop func()) {
	return stall.Watch(ctx, stall.Options{Activity: activity, PID: stall.Process(s.child.PID), Timeout: s.stallTimeout})
}

// waitUntilReady waits until the server greets on its socket. Crash recovery comes first, and may take hours.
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

// Socket is the path of its unix socket.
func (s *Server) Socket() string { return s.work.paths.Socket }

// Done is closed once the process is gone.
func (s *Server) Done() <-chan struct{} { return s.child.Done }

// Wait waits until the process is gone and says how it ended: nil for exit
// status 0.
func (s *Server) Wait() error {
	<-s.child.Done
	if s.exitErr != nil {
		return s.exitError("run")
	}
	return nil
}

// whileRunning runs do for as long as the server runs. Where it ended that is the
// error, whatever do makes of it.
func (s *Server) whileRunning(ctx context.Context, do func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel(nil)
	watch.Go(func() {
		select {
		case <-ctx.Done():
		case <-s.child.Done:
			cancel(s.exitError("run"))
		}
	})
	err := do(ctx)
	select {
	case <-s.child.Done:
		return s.exitError("run")
	default:
		return err
	}
}

// Shutdown ends the server cleanly. If it stalls, has not ended when ctx does, or
// ends with a status other than 0, that is an error, and the process is gone
// all the same.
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

// Kill ends the server at once, and returns when it is gone. It may be called
// at any time, and more than once.
func (s *Server) Kill() error {
	if err := s.child.Kill(); err != nil {
		return fmt.Errorf("kill the temporary mysqld (%s): %w", s.role, err)
	}
	return nil
}

// credential is whom the process runs as; without supplementary groups.
func (p CommandLine) credential() *syscall.Credential {
	if syscall.Geteuid() != 0 {
		return nil // check has seen that we are that user
	}
	return &syscall.Credential{Uid: p.UID, Gid: p.GID}
}

// startAndWait starts a server and waits until it answers.
func startAndWait(ctx context.Context, l launchSpec) (*Server, error) {
	s, err := startProcess(l)
	if err != nil {
		return nil, err
	}
	if err := s.waitUntilReady(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

// runUntilExit starts a server that ends by itself, and waits until it has.
func runUntilExit(ctx context.Context, l launchSpec, action string) (*Server, error) {
	s, err := startProcess(l)
	if err != nil {
		return nil, err
	}
	ctx, stop := s.watchForStall(ctx, "startup and recovery")
	defer stop()

	select {
	case <-s.Done():
		return s, nil
	case <-ctx.Done():
		return nil, errors.Join(s.newError(action, context.Cause(ctx)), s.Kill())
	}
}
