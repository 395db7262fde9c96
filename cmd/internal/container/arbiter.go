package container

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/clustersecret"
)

// arbiterVariable sets node.arbiter. The image's health check reads it too.
const arbiterVariable = "RESILVER_NODE_ARBITER"

// IsArbiter reports whether the environment is that of an arbiter's container.
func IsArbiter(environ []string) bool { return isArbiter(lookupIn(environ)) }

func isArbiter(environ envLookup) bool { return strings.EqualFold(environ(arbiterVariable), "true") }

// RunArbiter is the init process of an arbiter's container. An arbiter is a sidecar that only votes. RunArbiter writes
// the keys and the configuration, and calls run with them to run the sidecar in this process. A data node runs its
// sidecar in a separate process, so that mysqld survives a crash of the sidecar, but an arbiter has no mysqld.
func RunArbiter(ctx context.Context, environ []string, run func(ring *clustersecret.Keyring, configFile string) error) error {
	variables := lookupIn(environ)
	if err := refuseArbiterPasswords(environ); err != nil {
		return err
	}
	ring, err := prepareKeys(variables)
	if err != nil {
		return err
	}
	if err := writeConfig(environ, memberDefaults(nodeName(variables), ring)); err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	var reaper sync.WaitGroup
	defer reaper.Wait()
	defer cancel()
	reaper.Go(func() { reapOrphans(ctx) })

	return run(ring, ConfigPath)
}

// refuseArbiterPasswords returns an error if an arbiter's container has a database password, in its environment or in
// its state volume. That happens if the container's definition was copied from a data node's, or if it got a data
// node's state volume.
func refuseArbiterPasswords(environ []string) error {
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		if isPasswordVariable(name) && value != "" {
			return fmt.Errorf("an arbiter must not hold a database password: remove %s from its container", name)
		}
	}

	stateDir := stateDirOf(lookupIn(environ))
	if _, err := os.Stat(filepath.Join(stateDir, bundle.PasswordFile)); err == nil {
		return fmt.Errorf("an arbiter must not hold a database password, but %s is a data node's state volume: mount an empty volume there", stateDir)
	}
	return nil
}

// ArbiterCredential returns a new credential for the named arbiter, as one line of text. It holds a certificate and
// keys, which the arbiter gets instead of the cluster secret. They are derived from the cluster secret of this
// container, which must be a data node's.
func ArbiterCredential(environ []string, arbiter string) (string, error) {
	variables := lookupIn(environ)
	if isArbiter(variables) {
		return "", errors.New("an arbiter does not have the cluster secret: run this command in a data node's container")
	}
	if err := checkNames(variables); err != nil {
		return "", err
	}

	opts, err := secretOptions(variables, "")
	if err != nil {
		return "", err
	}
	return clustersecret.IssueCredential(opts, arbiter)
}
