package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

// janitorEnv is set, to the lab's directory, in the environment of the cleanup process.
const janitorEnv = "RESILVER_LAB_JANITOR"

// RunCleanupProcessIfRequested must be the first call in a program that uses StartCleanupProcess, which starts a copy of the program as its cleanup
// process. In that copy it waits for the original to exit, removes the lab and exits. Otherwise it does nothing.
func RunCleanupProcessIfRequested() {
	dir := os.Getenv(janitorEnv)
	if dir == "" {
		return
	}

	if err := removeLabWhenStdinCloses(dir); err != nil {
		fmt.Fprintln(os.Stderr, "lab:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// removeLabWhenStdinCloses waits until the parent process has exited or has closed the pipe, and removes the lab.
func removeLabWhenStdinCloses(dir string) error {
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	return removeLab(dir)
}

// removeLab destroys the lab in dir. If no lab was created there, it removes the directory only if it is empty.
func removeLab(dir string) error {
	if !exists(filepath.Join(dir, setupFile)) {
		_ = os.Remove(dir) // it is already gone, or it has files that are not the lab's
		return nil
	}

	c, err := Open(dir, os.Stderr)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	return c.Down(ctx)
}

// StartCleanupProcess starts a cleanup process that destroys the lab in dir when this process exits, even by SIGKILL. The lab need
// not exist yet. Calling cleanUp makes the cleanup process do that at once, and waits for it. See also [RunCleanupProcessIfRequested].
func StartCleanupProcess(dir string) (cleanUp func() error, err error) {
	executable, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start the lab's cleanup process: %w", err)
	}

	cmd := exec.Command(executable)
	cmd.Env = append(os.Environ(), janitorEnv+"="+dir)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // so that Ctrl-C does not reach it
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("start the lab's cleanup process: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the lab's cleanup process: %w", err)
	}

	return func() error {
		if err := errors.Join(stdin.Close(), cmd.Wait()); err != nil {
			return fmt.Errorf("clean up the lab: %w", err)
		}
		return nil
	}, nil
}
