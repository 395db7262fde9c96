package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/google/renameio/v2"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/healing/clone/tool"
	"resilver/healing/topology/vip"
)

// Machine is the machine that is installed on.
type Machine struct {
	// Root is put before every path; empty but for tests.
	Root string
	// Run runs a program and returns what it printed.
	Run func(ctx context.Context, argv ...string) (string, error)
	// Address replaces the host's network stack in tests.
	Address func(config.VirtualIP) vip.Address
}

// commandTimeout limits a command that the installation runs, unless the caller has set a deadline.
const commandTimeout = 15 * time.Minute

// Run runs a command on this host with the caller's privileges, normally root's, and returns its output.
func Run(ctx context.Context, argv ...string) (string, error) {
	limit := commandTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = time.Until(deadline).Round(time.Second) + time.Second // ctx ends first
	}
	return tool.Command{Argv: argv}.Output(ctx, limit)
}

// file is a file that the installation writes, unless it already has this mode and content.
type file struct {
	path string
	mode fs.FileMode
	text string
}

// isUpToDate says that the file is there as it should be.
func (m Machine) isUpToDate(f file) (bool, error) {
	info, err := os.Stat(m.Root + f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	text, err := os.ReadFile(m.Root + f.path)
	return err == nil && info.Mode().Perm() == f.mode && string(text) == f.text, err
}

// write puts the file in its place, whole or not at all. It is made in its own
// directory, whose label it gets where SELinux asks for one.
func (m Machine) write(f file) error {
	path := m.Root + f.path
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := renameio.WriteFile(path, []byte(f.text), f.mode, renameio.WithTempDir(filepath.Dir(path)), renameio.WithStaticPermissions(f.mode)); err != nil {
		return fmt.Errorf("write %s: %w", f.path, err)
	}
	return nil
}

// appendLine appends a line to an option file that resilver does not own, unless the line is already there. The file
// keeps its owner and mode.
func (m Machine) appendLine(path, line string) error {
	text, err := readOptionFile(m.Root + path)
	if err != nil || strings.Contains("\n"+string(text)+"\n", "\n"+line+"\n") {
		return err
	}
	if len(text) > 0 && !strings.HasSuffix(string(text), "\n") {
		line = "\n" + line
	}
	f, err := openOptionFile(m.Root+path, os.O_WRONLY|os.O_APPEND)
	if err != nil {
		return err
	}
	_, err = f.WriteString(line + "\n")
	return errors.Join(err, f.Close())
}

func (m Machine) exists(path string) bool {
	_, err := os.Stat(m.Root + path)
	return err == nil
}

// Installed reports whether the node has a configuration.
func (m Machine) Installed() bool { return m.exists(bundle.ConfigDir + bundle.ConfigFile) }
