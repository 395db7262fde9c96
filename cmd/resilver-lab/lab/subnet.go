package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// subnetClaimsDir is where the labs on this machine reserve their subnets. It has one symbolic link per subnet number,
// which points to the lab's directory. The subnet is free again once that directory is gone.
const subnetClaimsDir = "/tmp/resilver-lab.claims"

// claimSubnet reserves a free subnet 127.0.X.0 for the lab in dir, and returns X.
func claimSubnet(ctx context.Context, dir string, nodeCount int) (_ int, err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	claimsDir, err := openClaimsDir()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, claimsDir.Close()) }()
	if err := flock(ctx, claimsDir); err != nil {
		return 0, err
	}

	for subnet := 1; subnet <= 254; subnet++ {
		link := claimPath(subnet)
		if ownerDir, err := os.Readlink(link); err == nil {
			if exists(ownerDir) {
				continue
			}
			if os.Remove(link) != nil {
				continue // the claim is stale, but it belongs to another user
			}
		}
		if !arePortsFree(ctx, subnet, nodeCount) || areHostsInUse(ctx, subnet) {
			continue
		}

		if err := os.Symlink(dir, link); err != nil {
			return 0, fmt.Errorf("reserve a subnet: %w", err)
		}
		return subnet, nil
	}
	return 0, errors.New("reserve a subnet: every 127.0.X.0 is in use; remove a lab with `resilver-lab down`")
}

// openClaimsDir opens the directory of subnet claims. If necessary it creates it, writable for all users.
func openClaimsDir() (*os.File, error) {
	err := os.Mkdir(subnetClaimsDir, 0o755)
	if err == nil {
		err = os.Chmod(subnetClaimsDir, 0o777|fs.ModeSticky)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("create the subnet reservation directory: %w", err)
	}

	dir, err := os.Open(subnetClaimsDir)
	if err != nil {
		return nil, fmt.Errorf("open the subnet reservation directory: %w", err)
	}
	return dir, nil
}

// claimPath returns the path of the symbolic link that reserves a subnet.
func claimPath(subnet int) string { return filepath.Join(subnetClaimsDir, strconv.Itoa(subnet)) }

// otherSubnetOwner returns the directory of another lab that has claimed the subnet of the lab in dir, or "" if there
// is none. That can happen after the original claim was lost, for example in a reboot.
func otherSubnetOwner(subnet int, dir string) string {
	ownerDir, err := os.Readlink(claimPath(subnet))
	if err != nil || ownerDir == dir || !exists(ownerDir) {
		return ""
	}
	return ownerDir
}

// releaseSubnet removes the claim on a subnet, if it still belongs to the lab in dir.
func releaseSubnet(subnet int, dir string) error {
	ownerDir, err := os.Readlink(claimPath(subnet))
	if err != nil || ownerDir != dir {
		return nil //nolint:nilerr // this lab has no claim to release
	}
	return os.Remove(claimPath(subnet))
}

// arePortsFree reports whether every port that a node uses is free on the first nodeCount addresses of the subnet.
func arePortsFree(ctx context.Context, subnet, nodeCount int) bool {
	for node := 1; node <= nodeCount; node++ {
		for _, port := range []int{mysqlPort, gossipPort, peerPort, httpPort} {
			var config net.ListenConfig
			listener, err := config.Listen(ctx, "tcp4", fmt.Sprintf("127.0.%d.%d:%d", subnet, node, port))
			if err != nil || listener.Close() != nil {
				return false
			}
		}
	}
	return true
}
