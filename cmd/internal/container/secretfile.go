package container

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/clustersecret"
	"resilver/config/secret"
	"resilver/watchdog/sys/statedir"
)

const keysDir = runDir + "/keys"

const secretVariable = "RESILVER_SECRET" //nolint:gosec // the name of a variable

// readVariableOrFile returns the content of the file that the variable NAME_FILE names, as is usual for mounted
// secrets, or else the value of NAME. Docker mounts the file's inode, so a file that an editor has replaced is not seen
// until the container restarts.
func readVariableOrFile(environ envLookup, name string) (string, error) {
	file := environ(name + "_FILE")
	if file == "" {
		return environ(name), nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("read %s_FILE: %w", name, err)
	}
	return strings.TrimSpace(string(text)), nil
}

// OpenKeyring derives this node's keys from the cluster secret that the container's environment provides. It writes
// them to keysDir, and returns the keyring that holds them.
func OpenKeyring(environ []string) (*clustersecret.Keyring, error) {
	return openKeyring(lookupIn(environ), keysDir)
}

// openKeyring derives the node's keys from the cluster secret that the environment provides. It writes them to dir, and
// returns the keyring that holds them.
func openKeyring(environ envLookup, dir string) (*clustersecret.Keyring, error) {
	opts, err := secretOptions(environ, dir)
	if err != nil {
		return nil, err
	}
	return clustersecret.Open(opts)
}

// secretOptions returns the options for opening a keyring in dir. They tell it to read the cluster secret from the
// environment variable that secretVariable names, or from its _FILE variant. It returns an error if neither is set. On
// an arbiter, the variable holds only a certificate and keys instead of the secret.
func secretOptions(environ envLookup, dir string) (clustersecret.Options, error) {
	opts := clustersecret.Options{
		Cluster:  environ("RESILVER_CLUSTER_NAME"),
		Node:     nodeName(environ),
		Arbiter:  isArbiter(environ),
		Dir:      dir,
		StateDir: stateDirOf(environ),
		Source:   cmp.Or(environ(secretVariable+"_FILE"), secretVariable),
		Read:     func() (string, error) { return readVariableOrFile(environ, secretVariable) },
	}
	if environ(secretVariable) != "" || environ(secretVariable+"_FILE") != "" {
		return opts, nil
	}

	hint := "generate a secret with `" + clustersecret.GenerateCommand + "` and give it to all data nodes"
	if opts.Arbiter {
		hint = clustersecret.CredentialHint(opts.Node)
	}
	return opts, fmt.Errorf("neither %[1]s_FILE nor %[1]s is set: %s", secretVariable, hint)
}

// ensureSidecarPasswordFile returns the path of the file with the password of the sidecar's MySQL account. At the first
// start it creates the file, with a password derived from the cluster secret. The file is kept in stateDir, so a
// container that later starts with another secret still logs in with the original password, and does not change the
// account. If stateDir cannot be written, the file goes into the keyring's directory instead, because a full disk must
// not keep the database from starting.
func ensureSidecarPasswordFile(ring *clustersecret.Keyring, stateDir string) (path string, err error) {
	password, _ := ring.Passwords()
	for _, path = range []string{filepath.Join(stateDir, bundle.PasswordFile), ring.KeyFilePath(bundle.PasswordFile)} {
		if secret.CheckFile(path) == nil {
			return path, nil
		}

		err = errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), statedir.Save(path, []byte(password.Reveal()+"\n")))
		if err == nil {
			return path, nil
		}
	}
	return path, err
}

// secretFileVariables are the environment variables that set a configuration key to the path of a secret.
var secretFileVariables = []string{
	"RESILVER_BACKUP_AGE_IDENTITY_FILE",
	"RESILVER_BACKUP_S3_SECRET_ACCESS_KEY_FILE",
	"RESILVER_CLUSTER_GOSSIP_KEY_FILE",
	"RESILVER_CLUSTER_TLS_KEY",
	"RESILVER_MYSQL_PASSWORD_FILE",
	"RESILVER_MYSQL_REPLICATION_PASSWORD_FILE",
}

// copyMountedSecrets makes a private copy in dir of each secret file that the environment names, because mounted secrets
// are readable by every user in the container. It returns the environment with the paths of the copies.
func copyMountedSecrets(environ []string, dir string) ([]string, error) {
	updated := slices.Clone(environ)
	for i, variable := range environ {
		name, path, _ := strings.Cut(variable, "=")
		if !slices.Contains(secretFileVariables, name) || path == "" {
			continue
		}

		text, err := os.ReadFile(path)
		if err != nil && strings.HasPrefix(name, "RESILVER_BACKUP_") {
			continue // the database must start all the same; the backup or restore reports it
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		copyPath := filepath.Join(dir, strings.ToLower(name))
		if err := statedir.Save(copyPath, text); err != nil {
			return nil, err
		}
		updated[i] = name + "=" + copyPath
	}
	return updated, nil
}
