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

// readVariableOrFile is a variable, or what the file holds that its _FILE names, as mounted secrets have it.
// Docker mounts a file and not its name: one that an editor has replaced is not seen until the next start.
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

// Secret reads the cluster secret of this container, writes the keys derived from it, and returns the keyring.
func Secret(environ []string) (*clustersecret.Keyring, error) {
	return openKeyring(lookupIn(environ), keysDir)
}

// openKeyring derives the node's keys from the secret in the environment, and writes them to dir.
func openKeyring(environ envLookup, dir string) (*clustersecret.Keyring, error) {
	o, err := secretOptions(environ, dir)
	if err != nil {
		return nil, err
	}
	return clustersecret.Open(o)
}

// secretOptions says where the cluster secret is read from or, on an arbiter, the credential.
func secretOptions(environ envLookup, dir string) (clustersecret.Options, error) {
	o := clustersecret.Options{
		Cluster: environ("RESILVER_CLUSTER_NAME"), Node: nodeName(environ), Arbiter: isArbiter(environ), Dir: dir, StateDir: stateDirOf(environ),
		Source: cmp.Or(environ(secretVariable+"_FILE"), secretVariable), Read: func() (string, error) { return readVariableOrFile(environ, secretVariable) },
	}
	if environ(secretVariable)+environ(secretVariable+"_FILE") != "" {
		return o, nil
	}

	hint := "generate a secret with `" + clustersecret.GenerateCommand + "` and give it to all data nodes"
	if o.Arbiter {
		hint = clustersecret.CredentialHint(o.Node)
	}
	return o, fmt.Errorf("neither %[1]s_FILE nor %[1]s is set: %s", secretVariable, hint)
}

// ensureSidecarPasswordFile has the password of the sidecar's account, as the server has it. That outlasts
// the container: one that starts with another secret must still get in, and change nothing. A full
// disk keeps no database from starting.
func ensureSidecarPasswordFile(ring *clustersecret.Keyring, stateDir string) (path string, err error) {
	password, _ := ring.Passwords()
	for _, path = range []string{filepath.Join(stateDir, bundle.PasswordFile), ring.File(bundle.PasswordFile)} {
		if secret.CheckFile(path) == nil {
			return path, nil
		}
		if err = errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), statedir.Save(path, []byte(password.Reveal()+"\n"))); err == nil {
			break
		}
	}
	return path, err
}

// secretFileVariables are the variables that name files of secrets in the configuration.
var secretFileVariables = []string{"RESILVER_CLUSTER_GOSSIP_KEY_FILE", "RESILVER_CLUSTER_TLS_KEY", "RESILVER_MYSQL_PASSWORD_FILE", "RESILVER_MYSQL_REPLICATION_PASSWORD_FILE"}

// copyMountedSecrets copies files of secrets that variables name, as they are mounted so that everybody
// in the container may read them, and names the copies.
func copyMountedSecrets(environ []string, dir string) ([]string, error) {
	out := slices.Clone(environ)
	for i, one := range environ {
		name, path, _ := strings.Cut(one, "=")
		if !slices.Contains(secretFileVariables, name) || path == "" {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		own := filepath.Join(dir, strings.ToLower(name))
		if err := statedir.Save(own, text); err != nil {
			return nil, err
		}
		out[i] = name + "=" + own
	}
	return out, nil
}
