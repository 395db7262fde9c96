package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/hashicorp/raft"

	"resilver/watchdog/sys/statedir"
)

// A Raft server id has the form NAME#INCARNATION, and a Raft address has the form ID@HOST:PORT. Two incarnations of a
// node therefore have different addresses, a vote names one incarnation, and a message for one never reaches the other.

// Files in the state directory.
const (
	identityFile = "node-id" // contains the incarnation
	storeFile    = "raft.db"
	ballastFile  = "ballast"
)

// incarnationKey is the key under which the Raft store records the incarnation that it belongs to. It prevents a log
// from being used with the identity file of another incarnation.
var incarnationKey = []byte("resilver-incarnation")

// arbiterPrefix begins an arbiter's incarnation. It is thereby part of the Raft configuration, which tells every
// member who the arbiters are, even while they are down or there is no leader.
const arbiterPrefix = "arbiter-"

var incarnationPattern = regexp.MustCompile(`^(` + arbiterPrefix + `)?[0-9a-f]{8}$`)

// loadOrCreateIncarnation returns this node's incarnation, which is the random part of its Raft id. If dir contains no
// Raft log, it creates a new incarnation. A wiped node must join as a new member, and never act as the old voter with
// an empty log.
func loadOrCreateIncarnation(dir string, arbiter bool) (string, error) {
	path := filepath.Join(dir, identityFile)
	_, err := os.Stat(filepath.Join(dir, storeFile))
	if errors.Is(err, fs.ErrNotExist) {
		return createIncarnation(path, arbiter)
	}
	if err != nil {
		return "", fmt.Errorf("look for raft state: %w", err)
	}

	content, err := os.ReadFile(path)
	if err != nil {
		return "", damagedStateError(dir, fmt.Errorf("read node id: %w", err))
	}
	incarnation := strings.TrimSpace(string(content))
	if !incarnationPattern.MatchString(incarnation) {
		return "", damagedStateError(dir, fmt.Errorf("%s contains no node id", path))
	}
	if strings.HasPrefix(incarnation, arbiterPrefix) != arbiter {
		return "", fmt.Errorf("node.arbiter has changed since this node joined the cluster: change it back, or delete %s to join as a new member", dir)
	}
	return incarnation, nil
}

// createIncarnation generates a new incarnation, which is the random part of a node's Raft id, and saves it in the file
// at path.
func createIncarnation(path string, arbiter bool) (string, error) {
	incarnation := randomHex(4)
	if arbiter {
		incarnation = arbiterPrefix + incarnation
	}

	if err := statedir.Save(path, []byte(incarnation+"\n")); err != nil {
		return "", fmt.Errorf("write node id: %w", err)
	}
	return incarnation, nil
}

// damagedStateError wraps err with advice on what to do about unusable Raft state in dir.
func damagedStateError(dir string, err error) error {
	return fmt.Errorf("raft state damaged: remove %s to join the cluster as a new member: %w", dir, err)
}

// raftID returns a node's Raft server id. The incarnation is a random string that the node gets whenever it starts
// without a Raft log.
func raftID(name, incarnation string) raft.ServerID { return raft.ServerID(name + "#" + incarnation) }

// nameOf returns the node name in a Raft server id.
func nameOf(id raft.ServerID) string {
	name, _, _ := strings.Cut(string(id), "#")
	return name
}

// isArbiter reports whether a Raft server id belongs to a node without mysqld.
func isArbiter(id raft.ServerID) bool {
	_, incarnation, _ := strings.Cut(string(id), "#")
	return strings.HasPrefix(incarnation, arbiterPrefix)
}

// addressOf returns the Raft address of the server with the given id at hostPort.
func addressOf(id raft.ServerID, hostPort string) raft.ServerAddress {
	return raft.ServerAddress(string(id) + "@" + hostPort)
}

// splitAddress returns the server id and the host:port in a Raft address. Both are empty if the address is malformed.
func splitAddress(address raft.ServerAddress) (raft.ServerID, string) {
	id, hostPort, ok := strings.Cut(string(address), "@")
	if !ok {
		return "", ""
	}
	return raft.ServerID(id), hostPort
}
