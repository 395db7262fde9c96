package testmachine

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
)

var sshImageLock sync.Mutex

// SSHImage is like [Image], but adds an SSH server, sudo and other usual server tools. It extends the image from
// [Image], which is faster than running debootstrap again.
func SSHImage(ctx context.Context, system string, log func(format string, args ...any)) (string, error) {
	base, err := Image(ctx, system, log)
	if err != nil {
		return "", err
	}

	sshImageLock.Lock()
	defer sshImageLock.Unlock()
	name := base + "-ssh2" // increase the number when the packages change
	if exists, err := imageExists(ctx, name); err != nil || exists {
		return name, err
	}

	log("building image %s", name)
	root, err := os.MkdirTemp("", "resilver-image-")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(root) }()

	if err := unpackImage(ctx, base, root); err != nil {
		return "", err
	}

	suite := imageSpecs[system].suite
	if imageSpecs[system].sidPackage != "" { // its libraries are already those of the next release
		suite = "sid"
	}
	if err := installSSHServer(ctx, root, suite); err != nil {
		return "", err
	}
	return name, importImage(ctx, root, name)
}

// unpackImage extracts an image into the directory root.
func unpackImage(ctx context.Context, image, root string) error {
	const script = `id=$(docker create "$1" /sbin/init); trap 'docker rm "$id"' EXIT
docker export "$id" | tar -C "$2" --numeric-owner -x; chmod 755 "$2"`
	if out, err := run(ctx, "sh", "-ec", script, "sh", image, root); err != nil {
		return fmt.Errorf("unpack %s: %w\n%s", image, err, lastLines(out))
	}
	return nil
}

// installSSHServer installs an SSH server and other usual server tools into the directory root, without starting their
// services.
func installSSHServer(ctx context.Context, root, suite string) error {
	// docker export leaves these files empty.
	if out, err := run(ctx, "cp", "/etc/resolv.conf", "/etc/hosts", filepath.Join(root, "etc")); err != nil {
		return fmt.Errorf("copy the resolver's configuration: %w\n%s", err, lastLines(out))
	}

	const script = `printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod 755 /usr/sbin/policy-rc.d
mkdir -p /var/lib/apt/lists/partial /var/cache/apt/archives/partial
apt-get -o Acquire::Check-Valid-Until=false update
apt-get -y --no-install-recommends install --target-release "$1" openssh-server sudo apparmor nftables logrotate
rm -rf /usr/sbin/policy-rc.d /var/lib/apt/lists /var/cache/apt`
	if out, err := run(ctx, "chroot", root, "sh", "-ec", script, "sh", suite); err != nil {
		return fmt.Errorf("install the SSH server: %w\n%s", err, lastLines(out))
	}
	return nil
}
