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
	// readOnlyVariable is the environment variable that MariaDB's own unit appends to the command line. Only Galera uses
	// it, so it is free here. MYSQLD_OPTS is not, because it may hold an operator's options.
	readOnlyVariable = "_WSREP_NEW_CLUSTER"
	// ReadOnlyEnv is the content of the file at ReadOnlyEnvPath, which systemd reads as an EnvironmentFile.
	ReadOnlyEnv = readOnlyVariable + "=" + readOnlyOption + "\n"
)

// ReadOnlyEnvPath returns the path of the file whose existence makes the service manager start mysqld read-only.
func ReadOnlyEnvPath(stateDir string) string { return filepath.Join(stateDir, "starts-closed.env") }

// ReadOnlyStartEnabled reports whether mysqld must start read-only. That is the case while the file at path exists; see
// [ReadOnlyEnvPath]. It returns true if it cannot tell whether the file exists. It returns false if path is empty.
func ReadOnlyStartEnabled(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// passesOptionsToServer reports whether an option that is appended to command reaches mysqld. That requires the mysqld
// binary to be a separate word of command. It returns false for a shell script, as in sh -c, which may not pass the
// option on.
func passesOptionsToServer(command []string) bool {
	commandLine, err := SplitCommandLine(command)
	if err != nil {
		return false
	}

	binary := commandLine.Prefix[len(commandLine.Prefix)-1]
	isShellScript := slices.Contains(commandLine.Prefix, "-c") || strings.ContainsAny(binary, " \t\n")
	return !isShellScript
}

// supportsReadOnlyStart reports whether resilver can make the unit start mysqld read-only by writing envFile. That has
// two requirements. envFile must be the unit's last EnvironmentFile. ExecStart must use the environment variable that
// envFile sets, readOnlyVariable.
func (u unit) supportsReadOnlyStart(envFile string) bool {
	usesVariable := func(word string) bool { return strings.Contains(word, "$"+readOnlyVariable) }
	return u.lastEnvFile == envFile && slices.ContainsFunc(slices.Concat(u.execStarts...), usesVariable)
}

// lastEnvironmentFile returns the path of a unit's last EnvironmentFile, or "". systemd reports each as a pair of the path
// and whether it is optional.
func lastEnvironmentFile(properties map[string]any) (path string) {
	files, _ := properties["EnvironmentFiles"].([][]any)
	for _, file := range files {
		if len(file) > 0 {
			path, _ = file[0].(string)
		}
	}
	return path
}
