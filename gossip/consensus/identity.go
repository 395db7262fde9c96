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

// Files in the state directory.
const (
	identityFile = "node-id"
	storeFile    = "raft.db"
	ballastFile  = "ballast"
)

// incarnationKey is where the store itself keeps the incarnation it belongs
// to, so that a log and an identity of different lives are never put together.
var incarnationKey = []byte("resilver-incarnation")

// arbiterPrefix begins an arbiter's incarnation. It is thereby part of the Raft configuration, which tells every
// member who the arbiters are, even while they are down or there is no leader.
const arbiterPrefix = "arbiter-"

var incarnationPattern = regexp.MustCompile(`^(` + arbiterPrefix + `)?[0-9a-f]{8}$`)

// loadOrCreateIncarnation is this node's, made anew where there is no log: a wiped node is
// a new member, and never the old voter with an empty log.
func loadOrCreateIncarnation(dir string, arbiter bool) (string, error) {
	path := filepath.Join(dir, identityFile)
	_, err := os.Stat(filepath.Join(dir, storeFile))
	if errors.Is(err, fs.ErrNotExist) {
		inc := randomHex(4)
		if arbiter {
			inc = arbiterPrefix + inc
		}
		if err := statedir.Save(path, []byte(inc+"\n")); err != nil {
			return "", fmt.Errorf("write node id: %w", err)
		}
		return inc, nil
	}
	if err != nil {
		return "", fmt.Errorf("look for raft state: %w", err)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return "", damagedStateError(dir, fmt.Errorf("read node id: %w", err))
	}
	inc := strings.TrimSpace(string(b))
	if !incarnationPattern.MatchString(inc) {
		return "", damagedStateError(dir, fmt.Errorf("%s contains no node id", path))
	}
	if strings.HasPrefix(inc, arbiterPrefix) != arbiter {
		return "", fmt.Errorf("node.arbiter has changed since this node joined the cluster: change it back, or delete %s to join as a new member", dir)
	}
	return inc, nil
}

// damagedStateError says what to do about state that cannot be used.
func damagedStateError(dir string, err error) error {
	return fmt.Errorf("raft state damaged: remove %s to join the cluster as a new member: %w", dir, err)
}

// A raft server's id is NAME#INCARNATION, and its address ID@HOST:PORT: so
// addresses of two incarnations differ, votes name an incarnation, and nothing
// meant for one reaches the other.
func raftID(name, inc string) raft.ServerID { return raft.ServerID(name + "#" + inc) }

func nameOf(id raft.ServerID) string {
	name, _, _ := strings.Cut(string(id), "#")
	return name
}

func isArbiter(id raft.ServerID) bool {
	_, inc, _ := strings.Cut(string(id), "#")
	return strings.HasPrefix(inc, arbiterPrefix)
}

func addressOf(id raft.ServerID, hostPort string) raft.ServerAddress {
	return raft.ServerAddress(string(id) + "@" + hostPort)
}

// splitAddress returns the id and the host and port of a server's address.
func splitAddress(a raft.ServerAddress) (raft.ServerID, string) {
	id, hostPort, ok := strings.Cut(string(a), "@")
	if !ok {
		return "", ""
	}
	return raft.ServerID(id), hostPort
}
