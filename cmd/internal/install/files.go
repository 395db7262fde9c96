package install

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"resilver/cmd/internal/bundle"
)

// planBinary plans to copy the running binary to its installed path, unless a package provides it or it is already
// there.
func (p *planner) planBinary(ctx context.Context) error {
	if p.packaged {
		return nil
	}

	binary, err := os.ReadFile(p.Binary)
	if err != nil {
		return fmt.Errorf("read the resilver binary: %w", err)
	}
	if installed, err := os.ReadFile(p.Root + p.binaryPath); err == nil && bytes.Equal(installed, binary) {
		return nil
	}

	description := ""
	if p.exists(p.binaryPath) {
		description = "replace " + p.binaryPath
		if version, err := p.Run(ctx, p.binaryPath, "version"); err == nil {
			description += ", currently " + strings.TrimSpace(version)
		}
	}

	p.restartSidecar = true
	_, err = p.planWrite(file{p.binaryPath, 0o755, string(binary)}, description)
	return err
}

// planConfigFiles plans to write the configuration file, and the keys, certificates and passwords in the same
// directory.
func (p *planner) planConfigFiles(context.Context) error {
	files := maps.Clone(p.credentialFiles)
	files[bundle.ConfigFile] = p.configText

	for _, name := range slices.Sorted(maps.Keys(files)) {
		path := bundle.ConfigDir + name
		mode := fs.FileMode(0o600)
		if strings.HasSuffix(name, ".crt") || name == bundle.ConfigFile {
			mode = 0o644
		}

		description := ""
		if existing, err := os.Stat(p.Root + path); err == nil && name == bundle.ConfigFile {
			mode = existing.Mode().Perm() // the operator may have changed it
			if len(p.editedKeys) > 0 {
				description = "change " + strings.Join(p.editedKeys, " and ") + " in " + path
			}
		}

		changed, err := p.planWrite(file{path, mode, files[name]}, description)
		if err != nil {
			return err
		}
		if changed && p.changeNeedsSidecarRestart(name) {
			p.restartSidecar = true
		}
	}
	return nil
}

// changeNeedsSidecarRestart reports whether the sidecar must restart after a change to a file in the configuration
// directory. The sidecar reloads certificates automatically, and learns of other nodes through gossip.
func (p *planner) changeNeedsSidecarRestart(name string) bool {
	isCertificate := strings.HasSuffix(name, ".crt") || name == p.Node+".key"
	onlyJoinChanged := name == bundle.ConfigFile && slices.Equal(p.editedKeys, []string{"cluster.join"})
	return !isCertificate && !onlyJoinChanged
}

// findBinary sets p.binaryPath to the path that the resilver binary has after the installation. If a package or `make
// install` has installed a binary, that one stays in use, and p.packaged is set. Otherwise the path is the default one,
// to which a later step copies the running binary.
func (p *planner) findBinary(context.Context) error {
	p.binaryPath = defaultBinaryPath
	for _, prefix := range []string{strings.TrimSuffix(p.Binary, "/bin/resilver"), "/usr", "/usr/local"} {
		candidate := prefix + "/bin/resilver"
		if p.exists(prefix+"/lib/systemd/system/"+SidecarUnit) && p.exists(candidate) {
			p.binaryPath = candidate
			p.packaged = true
			break
		}
	}

	if p.packaged && p.binaryPath != p.Binary {
		p.Notes = append(p.Notes, p.binaryPath+" remains the binary in use: it came from a package or `make install`, so upgrade it the same way")
	}
	if _, err := os.Stat(p.Binary); err != nil {
		return fmt.Errorf("locate the resilver binary: %w", err)
	}
	return nil
}
