package service

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The option files of a former primary usually leave it writable. While the file at ReadOnlyEnvPath
// exists, the service manager starts it read-only anyway.
const (
	// readOnlyOption is appended to the command line. Its unusual spelling distinguishes it from the
	// operator's own options.
	readOnlyOption = "--loose-read_only=TRUE"
	// readOnlyVariable is what MariaDB's own unit puts at the end of that line. It is Galera's,
	// and so empty here; MYSQLD_OPTS may hold an operator's options.
	readOnlyVariable = "_WSREP_NEW_CLUSTER"
	// ReadOnlyEnv is what that file holds: to systemd it is an EnvironmentFile.
	ReadOnlyEnv = readOnlyVariable + "=" + readOnlyOption + "\n"
)

// ReadOnlyEnvPath is where that file is.
func ReadOnlyEnvPath(stateDir string) string { return filepath.Join(stateDir, "starts-closed.env") }

// ReadOnlyStartEnabled says that the file is there, or may be. There is none without a path.
func ReadOnlyStartEnabled(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// passesOptionsToServer says that what is added to a command line reaches the server: that is a word of
// it, and not within a script, which may pass on nothing.
func passesOptionsToServer(command []string) bool {
	program, err := SplitCommandLine(command)
	return err == nil && !slices.Contains(program.Prefix, "-c") && !strings.ContainsAny(program.Prefix[len(program.Prefix)-1], " \t\n")
}

// supportsReadOnlyStart says that the unit reads that file after all others, and hands it to the server.
func (u unit) supportsReadOnlyStart(path string) bool {
	uses := func(word string) bool {
		return strings.Contains(word, "$"+readOnlyVariable)
	}
	return u.lastEnvFile == path && slices.ContainsFunc(slices.Concat(u.execStarts...), uses)
}

// lastEnvironmentFile reads the last out of a list of files, each with whether it may be missing.
func lastEnvironmentFile(p map[string]any) (path string) {
	list, _ := p["EnvironmentFiles"].([][]any)
	for _, file := range list {
		if len(file) > 0 {
			path, _ = file[0].(string)
		}
	}
	return path
}
