package sandbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"resilver/healing/node/keystore"
	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/safefile"
)

// serveHome is the temporary directory of a server on a restored backup. It belongs to the user of this process, and
// mysqld may write only to its subdirectory run.
type serveHome struct {
	ServeOptions
	path string
	lock *os.File // on inUseName
}

const (
	homePrefix = "resilver-restore-"
	// inUseName is locked while a process uses the directory. One that is kept for its log has no such file.
	inUseName = "in-use"
)

// The names of the copies of the key files.
const (
	keyCopyName         = "keys"
	keyPasswordCopyName = "keys.password"
)

func newServeHome(opts ServeOptions) (*serveHome, error) {
	if err := opts.CommandLine.validate(); err != nil {
		return nil, err
	}
	// TMPDIR is ignored, because mysqld's user may be unable to enter it.
	tmp := resolveLinks("/tmp")
	removeAbandonedHomes(tmp)
	path, err := os.MkdirTemp(tmp, homePrefix)
	if err != nil {
		return nil, fmt.Errorf("create a directory for the temporary mysqld: %w", err)
	}

	h := &serveHome{ServeOptions: opts, path: path}
	if err := errors.Join(h.markInUse(), os.Mkdir(h.area(), 0o700), h.giveToMysqld(h.area()), os.Chmod(path, 0o711)); err != nil {
		return nil, errors.Join(fmt.Errorf("create a directory for the temporary mysqld: %w", err), h.remove())
	}
	return h, nil
}

// markInUse creates inUseName. The file gets that name only once it is locked, so that it never looks abandoned.
func (h *serveHome) markInUse() (err error) {
	if h.lock, err = os.CreateTemp(h.path, ""); err != nil {
		return err
	}
	_ = unix.Flock(int(h.lock.Fd()), unix.LOCK_EX) // without such locks, no directory counts as abandoned
	return os.Rename(h.lock.Name(), filepath.Join(h.path, inUseName))
}

// removeAbandonedHomes removes what killed processes of this user have left in tmp, because it may have keys and passwords.
func removeAbandonedHomes(tmp string) {
	paths, _ := filepath.Glob(filepath.Join(tmp, homePrefix+"*"))
	for _, path := range paths {
		var info unix.Stat_t
		if unix.Lstat(path, &info) != nil || info.Mode&unix.S_IFMT != unix.S_IFDIR || int(info.Uid) != os.Geteuid() {
			continue
		}
		lock, err := safefile.Open(filepath.Join(path, inUseName))
		if err != nil {
			continue
		}
		if unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil {
			_ = os.RemoveAll(path)
		}
		_ = lock.Close()
	}
}

func (h *serveHome) remove() error {
	defer func() { _ = h.lock.Close() }()
	return os.RemoveAll(h.path)
}

// keepLog leaves the directory to the operator, without its secrets.
func (h *serveHome) keepLog() error {
	defer func() { _ = h.lock.Close() }()
	return errors.Join(h.removeKeys(), os.RemoveAll(filepath.Join(h.path, clientFileName)), os.RemoveAll(filepath.Join(h.path, inUseName)))
}

func resolveLinks(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	return path
}

func (h *serveHome) area() string { return filepath.Join(h.path, "run") }

func (h *serveHome) giveToMysqld(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return os.Lchown(path, int(h.CommandLine.UID), int(h.CommandLine.GID))
}

// write creates a file that only mysqld's user can read, and returns its path.
func (h *serveHome) write(name string, data []byte) (string, error) {
	path := filepath.Join(h.path, name)
	err := asuser.With(h.path, func(dir *asuser.Dir) error { return dir.Write(name, data, 0o400) })
	return path, errors.Join(err, h.giveToMysqld(path))
}

// copyKeys copies a key file, and returns the copy's path. mysqld then cannot change the original, and need not be able to
// read it.
func (h *serveHome) copyKeys(original, name string) (string, error) {
	data, err := safefile.ReadConfigFile(original)
	if err != nil {
		return "", err
	}
	return h.write(name, data)
}

// removeKeys deletes the copies of the key files and of the options. A server reads them only when it starts.
func (h *serveHome) removeKeys() (err error) {
	for _, name := range []string{keyCopyName, keyPasswordCopyName, optionFileName} {
		err = errors.Join(err, os.RemoveAll(filepath.Join(h.path, name)))
	}
	return err
}

// finish removes the directory after a server that has changed the data has exited. err is the result of its work. The log
// that a [ServerError] names is kept.
func (h *serveHome) finish(ctx context.Context, err error) error {
	if err == nil {
		err = h.checkKeysUnchanged()
	}
	if _, hasLog := errors.AsType[*ServerError](err); hasLog && ctx.Err() == nil {
		return errors.Join(err, h.keepLog())
	}
	return errors.Join(err, h.remove())
}

// withOriginalPaths replaces the paths of the key files' copies in a message of mysqld.
func (h *serveHome) withOriginalPaths(message string) string {
	return strings.NewReplacer(filepath.Join(h.path, keyPasswordCopyName), h.KeyPasswordFile, filepath.Join(h.path, keyCopyName), h.KeyFile).Replace(message)
}

// installMariaDB copies the keys, if any, and returns the options that load them.
func (h *serveHome) installMariaDB(context.Context) ([]string, error) {
	if h.KeyFile == "" {
		return nil, nil
	}
	keys, err := h.copyKeys(h.KeyFile, keyCopyName)
	if err != nil {
		return nil, err
	}
	options := append(keyPluginOptions(), "--file-key-management-filename="+keys)
	if h.KeyPasswordFile == "" {
		return options, nil
	}
	password, err := h.copyKeys(h.KeyPasswordFile, keyPasswordCopyName)
	return append(options, "--file-key-management-filekey=FILE:"+password), err
}

// keyPluginOptions returns the options that make MariaDB load a key file, apart from those that describe the file.
func keyPluginOptions() []string {
	return []string{"--plugin-load-add=" + keystore.FileKeyManagement, "--file-key-management=FORCE", "--encrypt-tmp-files=ON", "--encrypt-tmp-disk-tables=ON"}
}

// installMySQL makes the server load the copy of the keyring, if any, instead of the host's. No option can do that. MySQL
// reads a manifest next to the path that it was started by, and the keyring's configuration from plugin_dir. So it is
// started through a link, with a plugin_dir of links. A wrapper script is run as it is, and must bring its own manifest.
func (h *serveHome) installMySQL(ctx context.Context) ([]string, error) {
	if err := h.fillInstallDirs(ctx); err != nil {
		return nil, err
	}
	if binary := h.CommandLine.binary(); !isScript(binary) {
		link := filepath.Join(h.path, "mysqld")
		if err := os.Symlink(binary, link); err != nil {
			return nil, err
		}
		prefix := h.CommandLine.Prefix
		h.CommandLine.Prefix = append(slices.Clone(prefix[:len(prefix)-1]), link)
	}
	if h.KeyFile == "" {
		return nil, nil
	}

	keyring, err := h.copyKeys(h.KeyFile, keyCopyName)
	if err != nil {
		return nil, err
	}
	config, err := json.Marshal(keystore.KeyringConfig{Path: keyring, ReadOnly: true})
	if err != nil {
		return nil, err
	}
	_, configErr := h.write(keystore.KeyringConfigName, config)
	_, manifestErr := h.write(keystore.ManifestName, []byte(keyringManifest))
	linkErr := asuser.With(h.path, func(dir *asuser.Dir) error { return linkPlugins(dir, h.Paths["plugin_dir"]) })
	return []string{formatOption("plugin_dir", h.path)}, errors.Join(configErr, manifestErr, linkErr)
}

func isScript(path string) bool {
	file, err := safefile.Open(resolveLinks(path))
	if err != nil {
		return false
	}
	defer func() { _ = file.Close() }()
	start, _ := io.ReadAll(io.LimitReader(file, 2))
	return string(start) == "#!"
}

// defaultDirLine matches a directory in the table of values that mysqld --help --verbose prints.
var defaultDirLine = regexp.MustCompile(`(?m)^([a-z-]+dir) +(/.*)$`)

// fillInstallDirs adds the binary's defaults to h.Paths. MySQL would otherwise derive them from the path of the link.
func (h *serveHome) fillInstallDirs(ctx context.Context) error {
	paths := map[string]string{}
	maps.Copy(paths, h.Paths)
	h.Paths = paths
	if dir := ParseOptions(h.CommandLine.Args)["plugin_dir"]; dir != "" {
		paths["plugin_dir"] = dir
	}
	if paths["plugin_dir"] != "" {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	var output strings.Builder
	cmd := h.CommandLine.command(ctx, []string{"--no-defaults", "--help", "--verbose", "--datadir=" + noDatadir})
	cmd.Stdout = &output
	if _, err := h.CommandLine.runConfined(cmd); err != nil {
		return fmt.Errorf("ask %s for its directories: %w", h.CommandLine.binary(), err)
	}
	for _, match := range defaultDirLine.FindAllStringSubmatch(output.String(), -1) {
		paths[strings.ReplaceAll(match[1], "-", "_")] = match[2]
	}
	return nil
}
