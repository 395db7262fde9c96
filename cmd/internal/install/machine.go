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

// Machine is the host on which resilver is installed.
type Machine struct {
	// Root is prepended to every path. It is empty except in tests.
	Root string
	// Run runs a command and returns its output.
	Run func(ctx context.Context, argv ...string) (string, error)
	// Address replaces the host's network stack in tests.
	Address func(config.VirtualIP) vip.Address
}

// commandTimeout limits a command that the installation runs, unless the caller has set a deadline.
const commandTimeout = 15 * time.Minute

// Run runs a command on this host with the caller's privileges, normally root's, and returns its output. The command
// may run until ctx's deadline, or for commandTimeout if ctx has none.
func Run(ctx context.Context, argv ...string) (string, error) {
	limit := commandTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = time.Until(deadline).Round(time.Second) + time.Second // so that ctx expires first
	}
	return tool.Command{Argv: argv}.Output(ctx, limit)
}

// file is a file that the installation writes, unless it already has this mode and content.
type file struct {
	path string
	mode fs.FileMode
	text string
}

// isUpToDate reports whether the file exists with the wanted mode and content.
func (m Machine) isUpToDate(f file) (bool, error) {
	info, err := os.Stat(m.Root + f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	text, err := os.ReadFile(m.Root + f.path)
	if err != nil {
		return false, err
	}
	return info.Mode().Perm() == f.mode && string(text) == f.text, nil
}

// write creates or replaces the file atomically. The temporary file is created in the target directory, so that it gets
// that directory's SELinux label.
func (m Machine) write(f file) error {
	path := m.Root + f.path
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	err := renameio.WriteFile(path, []byte(f.text), f.mode, renameio.WithTempDir(dir), renameio.WithStaticPermissions(f.mode))
	if err != nil {
		return fmt.Errorf("write %s: %w", f.path, err)
	}
	return nil
}

// appendLine appends a line to an option file that resilver does not own, unless the line is already there. The file
// keeps its owner and mode.
func (m Machine) appendLine(path, line string) error {
	text, err := readOptionFile(m.Root + path)
	if err != nil {
		return err
	}
	if strings.Contains("\n"+string(text)+"\n", "\n"+line+"\n") {
		return nil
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
