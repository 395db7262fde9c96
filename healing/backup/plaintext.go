package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
)

// PlaintextError means that a node without age recipients must not write to the store, because its cluster encrypts.
type PlaintextError struct {
	Node     string
	Evidence string // that the cluster encrypts, as a clause
}

// Problem says what is refused and why.
func (e *PlaintextError) Problem() string {
	return fmt.Sprintf("backup.age.recipients is not set on %s, but %s, so %[1]s refuses to store data in plain text", e.Node, e.Evidence)
}

// Fix says how to let the node write again, with or without encryption.
func (e *PlaintextError) Fix() string {
	return "set backup.age.recipients on " + e.Node + " to the cluster's public keys, and run `systemctl reload resilver`. " +
		"To turn encryption off on purpose, set `backup.age.allow_plaintext: true` and no recipients on every data node"
}

func (e *PlaintextError) Error() string { return e.Problem() + ". Fix: " + e.Fix() }

// mayLeak reports whether the repository would write plain text that no operator has asked for.
func (r *Repository) mayLeak() bool { return !r.Encrypts() && !r.allowPlaintext }

// CheckPeersAllowPlaintext returns a [PlaintextError] if node would write plain text although other nodes, which
// encrypting names, have recipients. This protects a store that holds nothing encrypted yet.
func (r *Repository) CheckPeersAllowPlaintext(node string, encrypting []string) error {
	if !r.mayLeak() || len(encrypting) == 0 {
		return nil
	}
	return &PlaintextError{Node: node, Evidence: "it is set on " + strings.Join(encrypting, ", ")}
}

// CheckStoreAllowsPlaintext returns a [PlaintextError] if node would write plain text although the store has encrypted
// data of its cluster. Any such data counts, not only the newest, so that one plain backup does not permit the next.
func (r *Repository) CheckStoreAllowsPlaintext(ctx context.Context, node, clusterID string) error {
	if !r.mayLeak() {
		return nil
	}
	dirs, err := r.listDirs(ctx)
	if err != nil {
		return err
	}
	return r.checkPlaintextIn(ctx, dirs, node, clusterID)
}

// checkPlaintextIn is like [Repository.CheckStoreAllowsPlaintext], for directories that have already been listed.
func (r *Repository) checkPlaintextIn(ctx context.Context, dirs storeDirs, node, clusterID string) error {
	if !r.mayLeak() {
		return nil
	}

	for _, dir := range slices.Sorted(maps.Keys(dirs.backups)) {
		objects := dirs.backups[dir]
		if !objects.has(encryptedName) || !objects.has(manifestName) {
			continue
		}
		switch m, err := readOnce(r.memory, objects[manifestName], func() (Manifest, error) { return r.readOuterManifest(ctx, dir, false) }); {
		case errors.Is(err, errUnparsable), errors.Is(err, fs.ErrNotExist), objects[manifestName].IsCold && errors.Is(err, fs.ErrPermission):
		case errors.Is(err, fs.ErrPermission):
			return &PlaintextError{Node: node, Evidence: r.location(dir) + " is an encrypted backup that cannot be read and may be this cluster's"}
		case err != nil:
			return err
		case m.ClusterID == clusterID:
			return &PlaintextError{Node: node, Evidence: r.String() + " has encrypted backups of this cluster"}
		}
	}

	for _, dir := range dirs.timelines {
		if parseTimelineDir(dir).ClusterID != clusterID {
			continue
		}
		// Encrypted segments between plain ones mean that an operator has already turned encryption off.
		ends, err := r.listEnds(ctx, dir)
		if err != nil {
			return err
		}
		if ends.head.hasEncryptedSegment() || ends.tail.hasEncryptedSegment() {
			return &PlaintextError{Node: node, Evidence: r.String() + " has encrypted binary logs of this cluster"}
		}
	}
	return nil
}

func (c contents) hasEncryptedSegment() bool {
	for name := range c {
		if strings.HasSuffix(name, segmentSuffix+".age") {
			return true
		}
	}
	return false
}
