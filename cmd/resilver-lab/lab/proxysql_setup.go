package lab

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

var setupCommandLine = regexp.MustCompile(`(?m)^ *(mysql .*setup\.sql)$`)

// ProxySQLSetupCommand returns the shell command that runs setup.sql, from the text of docs/proxysql.md.
func ProxySQLSetupCommand(page []byte) (string, error) {
	match := setupCommandLine.FindSubmatch(page)
	if match == nil {
		return "", errors.New("the manual has no mysql command that runs setup.sql")
	}
	return string(match[1]), nil
}

// runAsOperator runs argv in dir on a terminal, and types the password at the prompt. The program client is first on
// the PATH as mysql.
func runAsOperator(ctx context.Context, dir, client, password string, argv []string) error {
	wrapper := "#!/bin/sh\nexec '" + client + "' \"$@\"\n"
	if err := os.WriteFile(filepath.Join(dir, "mysql"), []byte(wrapper), 0o700); err != nil { //nolint:gosec // it is a program
		return err
	}
	master, terminal, err := openTerminal()
	if err != nil {
		return fmt.Errorf("open a terminal: %w", err)
	}
	defer master.Close()

	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "HOME=" + dir}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = terminal, terminal, terminal
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	err = cmd.Start()
	terminal.Close()
	if err != nil {
		return err
	}

	// Reading ends when the last process has closed the terminal.
	var output strings.Builder
	screen := bufio.NewReader(master)
	for {
		text, err := screen.ReadString(':')
		output.WriteString(text)
		if err == nil && strings.HasSuffix(text, "Enter password:") {
			_, err = master.WriteString(password + "\n")
		}
		if err != nil {
			break
		}
	}
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(argv, " "), err, &output)
	}
	return nil
}

// openTerminal returns both ends of a new pseudo-terminal: the master, on which the caller types and reads, and the
// terminal device for the child process.
func openTerminal() (master, terminal *os.File, err error) {
	master, err = os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		return nil, nil, err
	}

	fd := int(master.Fd())
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err != nil {
		return nil, nil, errors.Join(err, master.Close())
	}
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil { // unlock the terminal device
		return nil, nil, errors.Join(err, master.Close())
	}

	terminal, err = os.OpenFile("/dev/pts/"+strconv.Itoa(number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		return nil, nil, errors.Join(err, master.Close())
	}
	return master, terminal, nil
}
